//! A thread that answers probes and signals until the member runs. With `--auto-join`, the wait for other members
//! has no time limit, and a restore may follow that blocks the main thread.

use super::signals::Signals;
use crate::net::{
    listen::{Bound, Endpoint, ListenerOptions, early_probes},
    tls::Acceptor,
};
use anyhow::{Context as _, Result};
use std::thread;
use tokio::{
    net::TcpListener,
    runtime::Builder,
    sync::{oneshot, watch},
    task::{LocalSet, spawn_local},
};

/// The thread ends when this value is dropped.
pub(super) struct StandIn {
    _running: oneshot::Sender<()>,
}

impl StandIn {
    pub(super) fn start(probes: &[Endpoint], tls: Option<&Acceptor>) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build().map_err(super::no_thread)?;
        let entered = runtime.enter();
        let mut listeners = Vec::new();
        for endpoint in probes {
            let Bound::Tcp(listener) = &endpoint.bound else { continue };
            let copy =
                listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener.try_clone()?));
            let tls = tls.filter(|_| endpoint.is_secure).cloned();
            let options = ListenerOptions { is_plain: endpoint.is_plain, tls, ..ListenerOptions::default() };
            listeners.push((copy.context("cannot serve --listen-metrics-urls")?, options));
        }
        // The first process of a container ignores signals that have no handler.
        let mut signals = Signals::new(watch::channel(false).1)?;
        drop(entered);
        let (running, ended) = oneshot::channel::<()>();
        let run = move || {
            let tasks = LocalSet::new();
            tasks.block_on(&runtime, async move {
                for (listener, options) in listeners {
                    spawn_local(early_probes::serve(listener, options));
                }
                tokio::select! {
                    biased;
                    _ = ended => {}
                    () = signals.until_signal() => {
                        // Every step of a start survives a crash.
                        tracing::info!(target: "quorate", "received signal; stopped before the member has started");
                        crate::exit(0)
                    }
                }
            });
        };
        thread::Builder::new().name("stand-in".into()).spawn(run).map_err(super::no_thread)?;
        Ok(Self { _running: running })
    }
}
