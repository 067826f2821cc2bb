//! The tests of the actors through their public interface. They form one program, because each further program would
//! compile the same generic code again.

mod golden;
mod machine;
#[path = "support/pages.rs"]
mod pages;
mod properties;
#[path = "support/rows.rs"]
mod rows;
mod scenarios;
#[path = "support/seeds.rs"]
mod seeds;
mod tour;
mod watch;
mod watch_over_views;
