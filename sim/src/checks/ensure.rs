//! The form in which a check states a rule.

/// Unless the condition holds, returns the formatted text as an error.
macro_rules! ensure {
    ($condition:expr, $($text:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($text)+));
        }
    }};
}

pub(crate) use ensure;
