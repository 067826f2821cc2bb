//! Invalid input and damaged environments. Members must report clear errors, lose no acknowledged write, and
//! leave other members unharmed. `slow` and `external` have more such tests.

mod network_input;
mod start;
