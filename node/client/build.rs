//! Generates the messages and gRPC clients from the server's definitions, without building the server.

const FOLDER: &str = "../../web/proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed={FOLDER}");
    let files = protox::compile(["rpc.proto"], [FOLDER])?;
    let generator = tonic_prost_build::configure().build_server(false).build_transport(false);
    Ok(generator.bytes(".").compile_fds(files)?)
}
