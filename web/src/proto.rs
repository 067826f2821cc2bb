//! Protobuf messages with their JSON form and clients, generated from `proto/`.

pub mod json;

macro_rules! package {
    ($(#[$doc:meta])* $module:ident = $name:literal) => {
        $(#[$doc])*
        #[allow(missing_docs, clippy::all, clippy::pedantic)]
        pub mod $module {
            include!(concat!(env!("OUT_DIR"), "/", $name, ".rs"));
            include!(concat!(env!("OUT_DIR"), "/", $name, ".serde.rs"));
        }
    };
}

package!(authpb = "authpb");
package!(etcdserverpb = "etcdserverpb");
package!(health = "grpc.health.v1");
package!(mvccpb = "mvccpb");
package!(quoratepb = "quoratepb");
package!(v3electionpb = "v3electionpb");
package!(v3lockpb = "v3lockpb");
