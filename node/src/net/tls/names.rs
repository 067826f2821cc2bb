//! The names in a certificate, read as Go reads them.

use std::net::IpAddr;
use x509_parser::{
    asn1_rs::Tag, certificate::X509Certificate, extensions::GeneralName, parse_x509_certificate,
    x509::AttributeTypeAndValue,
};

/// Characters of each field of an untrusted certificate that are logged. Real names and serial numbers are
/// much shorter.
pub(crate) const DESCRIBED_CHARS_MAX: usize = 200;

/// The common name (CN) of the certificate's subject. If there are several, the last one counts, as in Go.
#[must_use]
pub fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    text(certificate.subject().iter_common_name().last()?)
}

/// A part of a subject or an issuer. `None`: it is not valid in its type of string.
pub(super) fn text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.attr_value().data;
    let is_printable = |byte: &u8| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte);
    let is_valid = match attribute.attr_value().tag() {
        Tag::TeletexString => return Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (letters, []) = bytes.strip_suffix(&[0, 0]).unwrap_or(bytes).as_chunks() else { return None };
            return letters.iter().map(|letter| char::from_u32(u16::from_be_bytes(*letter).into())).collect();
        }
        Tag::PrintableString => bytes.iter().all(is_printable),
        Tag::NumericString => bytes.iter().all(|byte| byte.is_ascii_digit() || *byte == b' '),
        Tag::Ia5String => bytes.is_ascii(),
        tag => tag == Tag::Utf8String,
    };
    String::from_utf8(bytes.into()).ok().filter(|_| is_valid)
}

/// A description for logs and errors.
pub(super) fn describe(certificate: &[u8]) -> String {
    match parse_x509_certificate(certificate) {
        Ok((_, certificate)) => describe_parsed(&certificate),
        Err(error) => format!("a certificate that cannot be read ({error})"),
    }
}

pub(super) fn describe_parsed(certificate: &X509Certificate<'_>) -> String {
    let short = |text: String| text.chars().take(DESCRIBED_CHARS_MAX).collect::<String>();
    let subject = short(certificate.subject().to_string());
    let issuer = short(certificate.issuer().to_string());
    let serial = short(certificate.raw_serial_as_string());
    format!("certificate {serial} of {subject:?}, issued by {issuer:?}")
}

/// The hosts among the subject's alternative names.
#[derive(Debug, Default)]
pub(super) struct Hosts {
    pub names: Vec<String>,
    pub addresses: Vec<IpAddr>,
}

impl Hosts {
    pub fn of(certificate: &[u8]) -> Self {
        let mut hosts = Self::default();
        if let Ok((_, parsed)) = parse_x509_certificate(certificate)
            && let Ok(Some(alternatives)) = parsed.subject_alternative_name()
        {
            for name in &alternatives.value.general_names {
                match *name {
                    GeneralName::DNSName(name) => hosts.names.push(name.to_owned()),
                    GeneralName::IPAddress(&[a, b, c, d]) => hosts.addresses.push([a, b, c, d].into()),
                    GeneralName::IPAddress(bytes) => {
                        let address = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
                        hosts.addresses.extend(address.map(|address| address.to_canonical()));
                    }
                    _ => {}
                }
            }
        }
        hosts
    }

    pub const fn is_empty(&self) -> bool {
        self.names.is_empty() && self.addresses.is_empty()
    }

    /// A wildcard stands for one label. Unlike webpki, this accepts `*.etcd`, as the pods of a service need it.
    pub fn contains(&self, host: &str) -> bool {
        if let Ok(address) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
            return self.addresses.contains(&address.to_canonical());
        }
        let host = host.strip_suffix('.').unwrap_or(host);
        let parent = host.split_once('.').filter(|(label, _)| !label.is_empty()).map(|(_, parent)| parent);
        self.names.iter().any(|name| match name.strip_prefix("*.").zip(parent) {
            Some((domain, parent)) => domain.eq_ignore_ascii_case(parent),
            None => name.eq_ignore_ascii_case(host),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_one_label() {
        let names = ["*.etcd", "DB.test", "::ffff:10.0.0.1"].map(str::to_owned);
        let hosts = Hosts::of(rcgen::generate_simple_self_signed(names).unwrap().cert.der());
        for host in ["m1.etcd", "M1.ETCD.", "db.test", "10.0.0.1"] {
            assert!(hosts.contains(host), "{host}");
        }
        for host in ["etcd", ".etcd", "a.m1.etcd", "m1.etcd.test", "m1.db.test", "10.0.0.2"] {
            assert!(!hosts.contains(host), "{host}");
        }
    }
}
