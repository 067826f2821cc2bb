//! A DNS server for members that find each other by SRV records. Its names exist only in a network namespace
//! of the test, and only for members that run with [`DnsServer::wrapper`].

use anyhow::{Context as _, Result};
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord,
    rdata::{RData, SRV},
};
use std::{
    fs,
    net::{Ipv4Addr, UdpSocket},
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    thread,
};

/// Largest request over UDP.
const REQUEST_BYTES_MAX: usize = 4_096;
/// Runs a program that reads its name servers from `$0/resolv.conf`.
const ENTER: &str = r#"
mount --make-rprivate / && mount --bind "$0/resolv.conf" /etc/resolv.conf && exec "$@"
"#;

/// A name and one of its records.
type Known = (Name<'static>, RData<'static>);

#[derive(Debug, Default)]
pub struct DnsServer(Arc<Mutex<Vec<Known>>>);

impl DnsServer {
    /// Serves 127.0.0.1:53 until the process ends. Call [`harness::network::isolate`] first, so that this is
    /// not the port of the machine.
    pub fn start() -> Result<Self> {
        let socket = UdpSocket::bind("127.0.0.1:53")?;
        let server = Self::default();
        let known = Arc::clone(&server.0);
        thread::spawn(move || {
            let mut buffer = [0; REQUEST_BYTES_MAX];
            while let Ok((length, client)) = socket.recv_from(&mut buffer) {
                let known = known.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(response) = respond(&known, &buffer[..length]) {
                    // The client asks again.
                    let _ = socket.send_to(&response, client);
                }
            }
        });
        Ok(server)
    }

    /// Adds a record of `service`, such as `_etcd-server._tcp.a.test`, and the address of its host: loopback.
    pub fn add(&self, service: &str, host: &str, port: u16) -> Result<()> {
        let (service, host) = (Name::new(service)?.into_owned(), Name::new(host)?.into_owned());
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.push((service, RData::SRV(SRV { priority: 0, weight: 0, port, target: host.clone() })));
        known.push((host, RData::A(Ipv4Addr::LOCALHOST.into())));
        Ok(())
    }

    /// Forgets all SRV records, but not the addresses of hosts.
    pub fn clear_services(&self) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|(_, data)| !matches!(data, RData::SRV(_)));
    }

    /// Forgets all names.
    pub fn clear(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// The command prefix for programs that ask this server. `folder` is for its configuration.
    pub fn wrapper(folder: &Path) -> Result<Vec<String>> {
        fs::write(folder.join("resolv.conf"), "nameserver 127.0.0.1\n")?;
        let folder = folder.to_str().context("a path is not UTF-8")?;
        Ok(["unshare", "--mount", "sh", "-c", ENTER, folder].map(str::to_owned).into())
    }
}

fn respond(known: &[Known], request: &[u8]) -> Option<Vec<u8>> {
    let mut response = Packet::parse(request).ok()?.into_reply();
    let question = response.questions.first()?.clone();
    response.set_flags(PacketFlag::RECURSION_DESIRED | PacketFlag::RECURSION_AVAILABLE);
    let found: Vec<&Known> = known.iter().filter(|(name, _)| *name == question.qname).collect();
    if found.is_empty() {
        *response.rcode_mut() = RCODE::NameError;
    }
    for (name, data) in found.into_iter().filter(|(_, data)| question.qtype == data.type_code().into()) {
        response.answers.push(ResourceRecord::new(name.clone(), CLASS::IN, 1, data.clone()));
    }
    response.build_bytes_vec_compressed().ok()
}
