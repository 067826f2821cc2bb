//! The network between one client and the members.

use crate::world::World;
use futures::{StreamExt as _, stream};
use http::{Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use quorate_client::{
    Client,
    transport::{Channel, Members, Settings},
};
use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::{ConnectError, Status, body::Body};

/// In how many of a thousand calls an unlucky link loses the request, delivers it late, or loses the answer.
const MISHAP_PERMILLE: u64 = 20;

#[derive(Clone)]
pub struct Link {
    world: World,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Cancelled while the link is cut.
    connection: CancellationToken,
    is_unlucky: bool,
    is_dead: bool,
    /// Without renewals of leases, which depend on time and not on work.
    calls: usize,
}

impl Link {
    pub fn new(world: &World) -> Self {
        Self { world: world.clone(), state: Arc::default() }
    }

    pub fn unlucky(self) -> Self {
        self.state().is_unlucky = true;
        self
    }

    pub fn is_unlucky(&self) -> bool {
        self.state().is_unlucky
    }

    pub fn is_dead(&self) -> bool {
        self.state().is_dead
    }

    pub fn calls(&self) -> usize {
        self.state().calls
    }

    pub fn cut(&self) {
        self.state().connection.cancel();
    }

    pub fn heal(&self) {
        let mut state = self.state();
        if !state.is_dead && state.connection.is_cancelled() {
            state.connection = CancellationToken::new();
        }
    }

    /// A killed process revokes no lease.
    pub fn kill(&self) {
        self.state().is_dead = true;
        self.cut();
    }

    pub fn client(&self) -> Client {
        let first = self.world.dice.below(3) as usize;
        let channels = (first..first + 3).map(|at| (format!("member {}", at % 3), self.channel(at % 3)));
        Arc::new(Members::new(channels.collect(), Settings::default()).unwrap()).into()
    }

    pub fn channel(&self, member: usize) -> Channel {
        let link = self.clone();
        Channel::new(move |request| link.clone().call(member, request))
    }

    async fn call(self, member: usize, request: Request<Body>) -> Result<Response<Body>, Status> {
        let dice = self.world.dice.clone();
        self.state().calls += usize::from(!request.uri().path().ends_with("KeepAlive"));
        let connection = self.state().connection.clone();
        let reset = || Status::unavailable("connection reset");
        if connection.is_cancelled() && dice.below(2) == 0 {
            return std::future::pending().await;
        }
        let Some((routes, process)) =
            self.world.cluster.connect(member).filter(|_| !connection.is_cancelled())
        else {
            return Err(Status::from_error(Box::new(ConnectError("connection refused".into()))));
        };
        let has_mishap = || self.is_unlucky() && !self.world.is_calm() && dice.below(1_000) < MISHAP_PERMILLE;
        let (is_lost, is_late, is_unanswered) = (has_mishap(), has_mishap(), has_mishap());
        if is_lost {
            return Err(reset());
        }
        let (delay, living) = (dice.ms(if is_late { 12_000 } else { 4 }), process.clone());
        // The request is on its way even if its client gives up.
        let serving = tokio::spawn(living.run_until_cancelled_owned(async move {
            sleep(delay).await;
            Box::pin(routes.serve(request, None)).await
        }));
        if is_late && dice.below(2) == 0 {
            return Err(reset());
        }
        let response = connection.run_until_cancelled(serving).await.and_then(|served| served.unwrap());
        let response = response.filter(|_| !is_unanswered).ok_or_else(reset)?;
        let frames = move |body: quorate_web::ResponseBody| {
            stream::unfold(
                (body, connection, process, dice),
                move |(mut body, connection, process, dice)| async move {
                    let frame = tokio::select! {
                        biased;
                        () = connection.cancelled() => Err(reset()),
                        () = process.cancelled() => Err(reset()),
                        frame = body.frame() => frame?,
                    };
                    sleep(dice.ms(2) + Duration::from_millis(1)).await;
                    Some((frame, (body, connection, process, dice)))
                },
            )
        };
        Ok(response.map(|body| Body::new(StreamBody::new(frames(body).fuse()))))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}
