//! Paths of nodes, and their keys in the tree and in the state store.

use super::error::{Error, ErrorCode};
use alloc::{format, string::String, vec::Vec};
use bytes::Bytes;
use core::fmt;
use serde::{Deserialize, Serialize};

/// Maximum number of path components. etcd has no such limit, but a path with a megabyte of slashes would
/// create a million directories.
pub const DEPTH_MAX: usize = 256;
/// Maximum length of a path in bytes, including slashes.
pub const PATH_BYTES_MAX: usize = 16 << 10;

/// A normalised absolute path. Each component follows a slash, and none is empty, `.` or `..`. The root is
/// the empty string. [`Self::beside`] returns paths of another form.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct NodePath(String);

impl NodePath {
    /// Normalises a path: skips empty components and `.`, and lets `..` go up, but never above the root.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidForm`] if the path exceeds [`DEPTH_MAX`] or [`PATH_BYTES_MAX`], or contains a NUL.
    pub fn parse(path: &str) -> Result<Self, Error> {
        let error = |cause| Err(Error::of_request(ErrorCode::InvalidForm, cause));
        if path.contains('\0') {
            return error("keys must not contain NUL".into());
        }
        let mut components: Vec<&str> = Vec::new();
        for component in path.split('/') {
            match component {
                "" | "." => {}
                ".." => drop(components.pop()),
                name => components.push(name),
            }
        }
        if components.len() > DEPTH_MAX {
            return error(format!("keys must have at most {DEPTH_MAX} components"));
        }
        let path = Self(components.iter().flat_map(|component| ["/", component]).collect());
        if path.0.len() > PATH_BYTES_MAX {
            error(format!("keys must have at most {PATH_BYTES_MAX} bytes"))
        } else {
            Ok(path)
        }
    }

    /// A path outside of the root that clients can access. Client paths are empty or begin with a slash, so
    /// no request, listing or watch reaches it.
    #[must_use]
    pub fn beside(names: &[&str]) -> Self {
        Self(names.join("/"))
    }

    /// Empty for the root, unlike [`Self::or_slash`].
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the path has no component.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends a component, without normalising it or checking the limits.
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        Self(format!("{self}/{name}"))
    }

    /// The path, with a slash at its end if the client sent one.
    pub(super) fn with_slash(&self, slash: bool) -> String {
        format!("{self}{}", if slash { "/" } else { "" })
    }

    /// The path for replies, which write the root as `/`.
    #[must_use]
    pub fn or_slash(&self) -> &str {
        if self.is_root() { "/" } else { &self.0 }
    }

    /// All directories above the node, from the top down, without the root.
    pub(crate) fn parents(&self) -> impl Iterator<Item = Self> + '_ {
        self.0
            .char_indices()
            .skip(1)
            .filter(|(_, character)| *character == '/')
            .map(|(at, _)| Self(self.0[..at].into()))
    }

    /// The rest of this path below `above`, with its leading slash. Empty if the paths are equal, `None` if
    /// this path is not below `above`.
    #[must_use]
    pub fn below<'a>(&'a self, above: &Self) -> Option<&'a str> {
        let rest = self.0.strip_prefix(&above.0)?;
        (rest.is_empty() || rest.starts_with('/')).then_some(rest)
    }

    /// Whether the node's own name begins with `_`, so that listings leave it out.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        self.0.rsplit('/').next().is_some_and(|name| name.starts_with('_'))
    }

    /// The key of the node: the path with NUL for each slash. So all nodes below a directory follow it
    /// directly: `/a`, `/a/b`, `/a-b`. With real slashes, `/a-b` would sort between the first two.
    pub(super) fn key(&self) -> Bytes {
        self.0.bytes().map(|byte| if byte == b'/' { 0 } else { byte }).collect::<Vec<u8>>().into()
    }

    /// The inverse of [`Self::key`].
    pub(super) fn from_key(key: &[u8]) -> Option<Self> {
        let path: Vec<u8> = key.iter().map(|byte| if *byte == 0 { b'/' } else { *byte }).collect();
        String::from_utf8(path).ok().map(Self)
    }
}

/// The bounds of the keys of all nodes below a directory.
pub(super) fn keys_below(directory: &[u8]) -> (Vec<u8>, Vec<u8>) {
    ([directory, &[0]].concat(), [directory, &[1]].concat())
}

impl fmt::Display for NodePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn path(path: &str) -> NodePath {
        NodePath::parse(path).unwrap()
    }

    #[test]
    fn a_path_is_normalised_and_stays_below_the_root() {
        for (given, clean) in [
            ("", ""),
            ("/", ""),
            ("//", ""),
            ("/a/", "/a"),
            ("a//b", "/a/b"),
            ("/a/./b", "/a/b"),
            ("/a/../b", "/b"),
        ] {
            assert_eq!(path(given).as_str(), clean, "{given}");
        }
        assert_eq!(path("/../../etc/./..").as_str(), "");
    }

    #[test]
    fn a_path_over_its_limits_is_rejected_with_the_limit() {
        let deep = "/a".repeat(DEPTH_MAX);
        assert!(NodePath::parse(&deep).is_ok());
        let cause = |path: &str| NodePath::parse(path).unwrap_err().cause;
        assert_eq!(cause(&(deep + "/a")), "keys must have at most 256 components");
        assert_eq!(cause(&"x".repeat(PATH_BYTES_MAX)), "keys must have at most 16384 bytes");
        assert_eq!(cause("/a\0b"), "keys must not contain NUL");
    }

    #[test]
    fn path_keys_sort_like_a_walk_through_the_tree() {
        let walk = ["/a", "/a/!", "/a/b", "/a/b/c", "/a!", "/a-b", "/b"].map(path);
        let mut keys: Vec<Bytes> = walk.iter().map(NodePath::key).collect();
        assert!(keys.is_sorted());
        let (from, to) = keys_below(&walk[0].key());
        keys.retain(|key| (&from[..]..&to[..]).contains(&&key[..]));
        assert_eq!(keys.iter().map(|key| NodePath::from_key(key).unwrap()).collect::<Vec<_>>(), walk[1..4]);
    }

    #[test]
    fn parents_start_at_the_top_and_below_returns_the_rest() {
        assert_eq!(path("/a/b/c").parents().collect::<Vec<_>>(), vec![path("/a"), path("/a/b")]);
        assert_eq!(path("/a").parents().count(), 0);
        assert_eq!(path("/").parents().count(), 0);
        assert_eq!(path("/a/b").below(&path("/a")), Some("/b"));
        assert_eq!(path("/a").below(&path("/a")), Some(""));
        assert_eq!(path("/ab").below(&path("/a")), None);
        assert_eq!(path("/ab").below(&path("/")), Some("/ab"));
        assert!(path("/a/_b").is_hidden() && !path("/_a/b").is_hidden());
    }
}
