//! The sections of a file in PEM format, for certificates, keys and revocation lists.

use pem::Pem;

const BEGIN: &str = "-----BEGIN ";

/// A file with any text before, between and after its sections.
#[derive(Debug)]
pub struct PemFile {
    /// In the order of the file.
    pub sections: Vec<Pem>,
    /// The number of further sections that are cut off, damaged, indented or commented out. etcd skips them.
    pub skipped: usize,
    is_encrypted: bool,
}

impl PemFile {
    /// Takes UTF-8. Other bytes may stand in the text around the sections.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        let text = String::from_utf8_lossy(bytes);
        // The library gets each section alone, because it would join one that is cut off with the next.
        let lines: Vec<&str> =
            text.split(['\r', '\n']).map(str::trim_end).filter(|line| !line.is_empty()).collect();
        let parts =
            lines.chunk_by(|_, next| !next.starts_with(BEGIN)).filter(|part| part[0].starts_with(BEGIN));
        let sections: Vec<Pem> = parts.filter_map(|part| pem::parse(part.join("\n")).ok()).collect();
        Self {
            skipped: text.matches(BEGIN).count() - sections.len(),
            sections,
            is_encrypted: ["BEGIN ENCRYPTED", "4,ENCRYPTED"].iter().any(|mark| text.contains(mark)),
        }
    }

    /// The contents of the sections with one of these labels.
    pub fn labelled(&self, labels: &[&str]) -> impl Iterator<Item = &[u8]> {
        self.sections.iter().filter(|section| labels.contains(&section.tag())).map(Pem::contents)
    }

    /// The first private key that needs no passphrase. Its label says nothing about its format, as in etcd.
    #[must_use]
    pub fn private_key(&self) -> Option<&[u8]> {
        let is_key = |label: &str| label.ends_with("PRIVATE KEY") && !label.starts_with("ENCRYPTED");
        self.sections.iter().find(|section| is_key(section.tag())).map(Pem::contents)
    }

    /// Names the content of a file that lacks the wanted section, and the way to convert it.
    #[must_use]
    pub fn explain(&self) -> String {
        let mut labels: Vec<&str> = self.sections.iter().map(Pem::tag).collect();
        labels.dedup();
        if self.is_encrypted {
            "its private key is encrypted; decrypt it: openssl pkey -in FILE -out NEW_FILE".into()
        } else if self.skipped > 0 {
            "a section is cut off, damaged or indented".into()
        } else if labels.is_empty() {
            "no line begins with -----BEGIN. Convert a file in DER with `openssl x509` or `openssl pkey`, and one \
             in PKCS #12 with `openssl pkcs12 -nodes`"
                .into()
        } else {
            format!("its sections are labelled {}", labels.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN A-----\nAQ\nID\n-----END A-----\n";

    #[test]
    fn sections_are_read_as_editors_save_them() {
        let latin = [b"friendlyName: J\xfcrgen\n", ONE.as_bytes()].concat();
        let texts = [
            format!("Bag Attributes\n{ONE}# the end"),
            ONE.replace('\n', " \r\n"),
            ONE.replace('\n', "\n\n"),
            ONE.trim().to_owned(),
        ];
        for bytes in texts.map(String::into_bytes).into_iter().chain([latin]) {
            let file = PemFile::new(&bytes);
            assert_eq!(
                (file.labelled(&["A"]).collect(), file.skipped),
                (vec![&[1, 2, 3][..]], 0),
                "{bytes:?}"
            );
        }
    }

    #[test]
    fn sections_that_are_cut_off_or_commented_out_are_skipped() {
        for other in ["-----BEGIN A-----\nBAUG\n", "#-----BEGIN A-----\nBAUG\n-----END A-----\n"] {
            let file = PemFile::new([other, ONE, other].concat().as_bytes());
            assert_eq!((file.labelled(&["A"]).collect(), file.skipped), (vec![&[1, 2, 3][..]], 2), "{other}");
        }
    }
}
