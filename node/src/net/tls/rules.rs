//! The rules of Go's crypto/x509, by which etcd judges a chain of certificates.
//!
//! The library webpki finds chains, and checks signatures and name constraints. But it reads only the name and the
//! key of a trusted certificate, and ignores the key usage of authorities. So each chain must pass these rules, too.

use super::{
    names::{describe_parsed, text},
    supported::unsupported_key,
};
use std::{collections::HashSet, time::Duration};
use tokio_rustls::rustls::{CertificateError, Error, pki_types::UnixTime};
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension, X509Extension},
    parse_x509_certificate,
    x509::X509Version,
};

/// The extensions that Go parses. It rejects a certificate with a malformed one.
const PARSED_EXTENSIONS: [&str; 13] = [
    "2.5.29.14",
    "2.5.29.15",
    "2.5.29.17",
    "2.5.29.19",
    "2.5.29.30",
    "2.5.29.31",
    "2.5.29.32",
    "2.5.29.33",
    "2.5.29.35",
    "2.5.29.36",
    "2.5.29.37",
    "2.5.29.54",
    "1.3.6.1.5.5.7.1.1",
];
const ANY_POLICY: &str = "2.5.29.32.0";

/// The role in which the other side uses its certificate.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Client,
    Server,
}

/// Parses a certificate as strictly as Go does.
pub(super) fn parse(bytes: &[u8]) -> Result<X509Certificate<'_>, Error> {
    let malformed = |part: &str| Error::General(format!("certificate is malformed ({part})"));
    let Ok(([], certificate)) = parse_x509_certificate(bytes) else { return Err(malformed("its encoding")) };
    let are_names_valid = [certificate.subject(), certificate.issuer()]
        .iter()
        .all(|name| name.iter_attributes().all(|attribute| text(attribute).is_some()));
    let is_old = certificate.version().0 < X509Version::V3.0 && certificate.extensions().is_empty();
    let part: String = if certificate.version() != X509Version::V3 && !is_old {
        "its version".into()
    } else if matches!(certificate.raw_serial(), [] | [0x80..=0xff, ..] | [0, 0..0x80, ..]) {
        "its serial number is negative or padded".into()
    } else if certificate.signature_algorithm != certificate.signature {
        "it names two signature algorithms".into()
    } else if !are_names_valid {
        "a character in its subject or issuer".into()
    } else if certificate.extensions_map().is_err() {
        "it repeats an extension".into()
    } else if let Some(extension) = certificate.iter_extensions().find(|extension| is_malformed(extension)) {
        format!("its extension {}", extension.oid)
    } else {
        return Ok(certificate);
    };
    Err(malformed(&part))
}

fn is_malformed(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::ParseError { .. } => PARSED_EXTENSIONS.contains(&&*extension.oid.to_id_string()),
        ParsedExtension::SubjectAlternativeName(names) => names.general_names.iter().any(|name| match name {
            GeneralName::DNSName(name) | GeneralName::RFC822Name(name) => !name.is_ascii(),
            GeneralName::URI(uri) => is_malformed_uri(uri),
            GeneralName::IPAddress(address) => ![4, 16].contains(&address.len()),
            other => matches!(other, GeneralName::Invalid(..)),
        }),
        ParsedExtension::CertificatePolicies(policies) => {
            policies.iter().map(|policy| &policy.policy_id).collect::<HashSet<_>>().len() < policies.len()
        }
        ParsedExtension::NameConstraints(names) => {
            names.permitted_subtrees.is_none() && names.excluded_subtrees.is_none()
        }
        _ => false,
    }
}

fn is_malformed_uri(uri: &str) -> bool {
    let host =
        uri.split_once("://").and_then(|(_, rest)| rest.split(['/', '?', '#']).next()).unwrap_or_default();
    uri.chars().any(|letter| !letter.is_ascii() || letter.is_ascii_control())
        || !host.is_empty() && host.split('.').any(|label| label.is_empty() || label.contains(' '))
}

/// Checks the certificate of the other side, without its authorities.
pub(super) fn check_own(own: &X509Certificate<'_>, purpose: Purpose, time: UnixTime) -> Result<(), Error> {
    check_validity(own, time)?;
    objection(own, purpose).map_or(Ok(()), |why| Err(Error::General(format!("the certificate {why}"))))
}

/// Checks the authorities of a certificate, from its issuer to the trusted one.
pub(super) fn check_authorities(
    own: &X509Certificate<'_>,
    authorities: &[X509Certificate<'_>],
    purpose: Purpose,
    time: UnixTime,
) -> Result<(), Error> {
    for (below, authority) in authorities.iter().enumerate() {
        if let Some(why) = objection_to_authority(authority, below, purpose, time) {
            return Err(Error::General(format!(
                "the authority ({}) {why}. Use a valid authority, or add the signed certificate itself to the \
                 trusted ones (--trusted-ca-file, --peer-trusted-ca-file or --cacert)",
                describe_parsed(authority)
            )));
        }
    }
    // Go evaluates the policies of all certificates but the trusted one.
    if [own].into_iter().chain(authorities).take(authorities.len()).any(restricts_policies) {
        let why =
            "a certificate of the chain requires explicit policies or maps anyPolicy, which is not supported";
        return Err(Error::General(why.into()));
    }
    Ok(())
}

/// The reason why a certificate cannot vouch for a chain with `below` further authorities.
pub(super) fn objection_to_authority(
    authority: &X509Certificate<'_>,
    below: usize,
    purpose: Purpose,
    time: UnixTime,
) -> Option<String> {
    let constraints = authority.basic_constraints().ok().flatten().map(|found| found.value);
    let usage = authority.key_usage().ok().flatten().map(|found| found.value);
    let why = if authority.version() == X509Version::V3 && !authority.is_ca() {
        "may not sign certificates: its basic constraints lack CA:TRUE"
    } else if usage.is_some_and(|usage| usage.flags != 0 && !usage.key_cert_sign()) {
        "may not sign certificates: its key usage lacks keyCertSign"
    } else if check_validity(authority, time).is_err() {
        "has expired or is not yet valid"
    } else if constraints
        .and_then(|found| found.path_len_constraint)
        .is_some_and(|most| below > most as usize)
    {
        "allows fewer authorities below it (pathlen)"
    } else {
        return objection(authority, purpose);
    };
    Some(why.into())
}

fn check_validity(certificate: &X509Certificate<'_>, time: UnixTime) -> Result<(), CertificateError> {
    let validity = certificate.validity();
    let [not_before, not_after] = [validity.not_before, validity.not_after]
        .map(|at| UnixTime::since_unix_epoch(Duration::from_secs(at.timestamp().try_into().unwrap_or(0))));
    if time < not_before {
        Err(CertificateError::NotValidYetContext { time, not_before })
    } else if time > not_after {
        Err(CertificateError::ExpiredContext { time, not_after })
    } else {
        Ok(())
    }
}

/// The rules for each certificate of a chain.
fn objection(certificate: &X509Certificate<'_>, purpose: Purpose) -> Option<String> {
    if let Some(unknown) = certificate.iter_extensions().find(|found| found.critical && !is_understood(found))
    {
        return Some(format!("has the critical extension {}, which is not supported", unknown.oid));
    }
    if let Some(usage) = certificate.extended_key_usage().ok().flatten().map(|found| found.value) {
        let (is_allowed, side, name) = match purpose {
            Purpose::Client => (usage.client_auth, "clients", "clientAuth"),
            Purpose::Server => (usage.server_auth, "servers", "serverAuth"),
        };
        if !is_allowed && !usage.any {
            return Some(format!("is not valid for {side}: its extended key usage lacks {name}"));
        }
    }
    unsupported_key(certificate)
}

fn is_understood(extension: &X509Extension<'_>) -> bool {
    let is_known = |name: &GeneralName<'_>| {
        use GeneralName::{DNSName, IPAddress, RFC822Name, URI};
        matches!(name, DNSName(_) | IPAddress(_) | RFC822Name(_) | URI(_))
    };
    match extension.parsed_extension() {
        ParsedExtension::SubjectAlternativeName(names) => names.general_names.iter().any(is_known),
        ParsedExtension::NameConstraints(names) => names
            .permitted_subtrees
            .iter()
            .chain(&names.excluded_subtrees)
            .flatten()
            .all(|tree| is_known(&tree.base)),
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::CRLDistributionPoints(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::InhibitAnyPolicy(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::PolicyConstraints(_)
        | ParsedExtension::PolicyMappings(_) => true,
        _ => false,
    }
}

/// Only with these extensions can policies make a chain invalid (RFC 5280, section 6.1).
fn restricts_policies(certificate: &X509Certificate<'_>) -> bool {
    certificate.iter_extensions().any(|extension| match extension.parsed_extension() {
        ParsedExtension::PolicyConstraints(constraints) => constraints.require_explicit_policy.is_some(),
        ParsedExtension::PolicyMappings(found) => found
            .mappings
            .iter()
            .flat_map(|mapping| [&mapping.issuer_domain_policy, &mapping.subject_domain_policy])
            .any(|policy| policy.to_id_string() == ANY_POLICY),
        _ => false,
    })
}
