//! Errors of v2 requests. They follow from state and request, so they are equal on every member.

#![expect(missing_docs, reason = "the codes and fields are those of etcd's v2 API")]

use alloc::string::String;

/// The errors of the v2 API. Clients receive the numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u16)]
pub enum ErrorCode {
    KeyNotFound = 100,
    CompareFailed = 101,
    NotAFile = 102,
    NotADirectory = 104,
    KeyExists = 105,
    RootReadOnly = 107,
    DirectoryNotEmpty = 108,
    Unauthorized = 110,
    PrevValueRequired = 201,
    TtlNotANumber = 202,
    IndexNotANumber = 203,
    InvalidField = 209,
    InvalidForm = 210,
    RefreshValue = 211,
    RefreshTtlRequired = 212,
    RaftInternal = 300,
    EventIndexCleared = 401,
}

impl ErrorCode {
    /// The field `errorCode` of the response.
    #[must_use]
    pub const fn number(self) -> u16 {
        self as u16
    }

    /// The text that clients receive.
    #[must_use]
    pub const fn message(self) -> &'static str {
        match self {
            Self::KeyNotFound => "Key not found",
            Self::CompareFailed => "Compare failed",
            Self::NotAFile => "Not a file",
            Self::NotADirectory => "Not a directory",
            Self::KeyExists => "Key already exists",
            Self::RootReadOnly => "Root is read only",
            Self::DirectoryNotEmpty => "Directory not empty",
            Self::Unauthorized => "The request requires user authentication",
            Self::PrevValueRequired => "PrevValue is Required in POST form",
            Self::TtlNotANumber => "The given TTL in POST form is not a number",
            Self::IndexNotANumber => "The given index in POST form is not a number",
            Self::InvalidField => "Invalid field",
            Self::InvalidForm => "Invalid POST form",
            Self::RefreshValue => "Value provided on refresh",
            Self::RefreshTtlRequired => "A TTL must be provided on refresh",
            Self::RaftInternal => "Raft Internal Error",
            Self::EventIndexCleared => "The event in requested index is outdated and cleared",
        }
    }

    /// The status that etcd 3.4 sends for this error.
    #[must_use]
    pub const fn http_status(self) -> u16 {
        match self {
            Self::Unauthorized => 401,
            Self::KeyNotFound => 404,
            Self::NotAFile | Self::DirectoryNotEmpty => 403,
            Self::CompareFailed | Self::KeyExists => 412,
            Self::RaftInternal => 500,
            _ => 400,
        }
    }
}

/// The body of an error response of the v2 API.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}: {} ({cause}) [{index}]", code.number(), code.message())]
pub struct Error {
    pub code: ErrorCode,
    /// The path, failed comparison or field that caused the error.
    pub cause: String,
    /// The tree's index at the time of the error. 0 if the request was rejected before the tree was read.
    pub index: u64,
}

impl Error {
    /// An error in the form of a request.
    #[must_use]
    pub const fn of_request(code: ErrorCode, cause: String) -> Self {
        Self { code, cause, index: 0 }
    }

    /// The caller lacks permission.
    #[must_use]
    pub fn unauthorized() -> Self {
        Self::of_request(ErrorCode::Unauthorized, "Insufficient credentials".into())
    }
}
