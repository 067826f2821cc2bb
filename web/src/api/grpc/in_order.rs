//! Runs a few futures of a stream at once. `StreamExt::buffered` does the same with a task for each future, which
//! costs a tenth of a keepalive. Here each wake-up polls them all, so there must be few.

use futures::{
    Stream, StreamExt as _,
    future::{MaybeDone, maybe_done},
    stream,
};
use std::{collections::VecDeque, pin::Pin, task::Poll};

/// The outputs of `futures` in their order. At most `ahead` futures have begun without being returned.
pub(super) fn in_order<F: Future>(
    futures: impl Stream<Item = F>,
    ahead: usize,
) -> impl Stream<Item = F::Output> + Unpin {
    let mut futures = Box::pin(futures.fuse());
    let mut begun: VecDeque<Pin<Box<MaybeDone<F>>>> = VecDeque::new();
    stream::poll_fn(move |context| {
        while begun.len() < ahead
            && let Poll::Ready(Some(future)) = futures.poll_next_unpin(context)
        {
            begun.push_back(Box::pin(maybe_done(future)));
        }
        for future in &mut begun {
            let _ = future.as_mut().poll(context);
        }
        match begun.front_mut().map(|first| first.as_mut().take_output()) {
            Some(Some(output)) => {
                begun.pop_front();
                Poll::Ready(Some(output))
            }
            None if futures.is_done() => Poll::Ready(None),
            Some(None) | None => Poll::Pending,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt as _, channel::oneshot};
    use std::cell::Cell;

    #[test]
    fn outputs_keep_their_order_and_only_the_allowed_futures_run() {
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..3).map(|_| oneshot::channel()).unzip();
        let begun = &Cell::new(0);
        let futures = stream::iter(receivers).map(|receiver| async move {
            begun.set(begun.get() + 1);
            receiver.await.unwrap()
        });
        let mut outputs = in_order(futures, 2);
        for (number, sender) in senders.into_iter().enumerate().rev() {
            assert_eq!((outputs.next().now_or_never(), begun.get()), (None, 2));
            sender.send(number).unwrap();
        }
        assert_eq!(outputs.collect::<Vec<_>>().now_or_never(), Some(vec![0, 1, 2]));
    }
}
