mod agreement;
mod file;
mod generate;
mod planted;
mod registers;
mod script;
#[path = "../../../../core/tests/support/seeds.rs"]
mod seeds;
mod without_log;
mod witness;
