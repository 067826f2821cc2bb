//! The form in which a check states a rule.

/// Unless the condition holds, returns the formatted text as an error. A list of subjects may precede the
/// text, as in `about!`.
macro_rules! ensure {
    ($condition:expr, [$($name:ident),+], $($text:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            return Err($crate::engine::text::about!([$($name),+], $($text)+));
        }
    }};
    ($condition:expr, $($text:tt)+) => {{
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($text)+));
        }
    }};
}

pub(crate) use ensure;
