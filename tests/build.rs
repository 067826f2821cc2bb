//! Lists the RPCs and the fields of the v3 API from its protobuf descriptors, for `tests/contract.md`.

use std::{error::Error, fs, path::PathBuf};

const FOLDER: &str = "../web/proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={FOLDER}");
    let mut files =
        fs::read_dir(FOLDER)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    // The page lists only the API of etcd.
    files.retain(|file| !file.ends_with("quorate.proto"));
    files.sort();
    let (mut rpcs, mut fields) = (Vec::new(), Vec::new());
    for file in protox::compile(files, [FOLDER])?.file {
        for service in &file.service {
            rpcs.extend(service.method.iter().map(|method| format!("{}/{}", service.name(), method.name())));
        }
        for message in file.message_type.iter().filter(|_| file.package() != "authpb") {
            fields.extend(message.field.iter().map(|field| format!("{}.{}", message.name(), field.name())));
        }
    }
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    fs::write(out.join("rpcs.txt"), rpcs.join("\n"))?;
    Ok(fs::write(out.join("fields.txt"), fields.join("\n"))?)
}
