mod agreement;
mod generate;
mod planted;
mod script;
#[path = "../../../../core/tests/support/seeds.rs"]
mod seeds;
mod witness;
