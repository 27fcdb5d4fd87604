//! Transfers between two engines that have mostly the same records.

use super::*;
use crate::replication::{TransferIn, TransferOut};

const P: Partition = Partition(0);
const RECORDS: u16 = 600;

fn numbered(number: u16) -> Key {
    let mut key = [1; 16];
    key[14..].copy_from_slice(&number.to_be_bytes());
    Key(key)
}

/// Returns how many records were sent.
async fn transfer(from: &Arc<Engine>, to: &Engine) -> usize {
    let mut incoming = TransferIn::new(to, P);
    let mut outgoing = TransferOut::new(from.clone(), P, 4 << 10);
    let mut request = incoming.sketch(7).await.unwrap();
    let mut sent = 0;
    while let Some(chunk) = {
        request.take().into_iter().for_each(|request| outgoing.take(&request).unwrap());
        outgoing.next().await.unwrap()
    } {
        sent += chunk.keys_and_states.len() / 2;
        request = incoming.respond_to(&chunk);
        assert_eq!(request.is_some(), outgoing.awaits_symbols());
        incoming.take(chunk).await.unwrap();
    }
    assert_eq!((to.digest(P), to.vector(P)), (from.digest(P), from.vector(P)));
    sent
}

#[tokio::test(start_paused = true)]
async fn a_transfer_sends_only_the_records_that_differ() {
    let from = Node::new(1).open();
    let to = Node::new(2).open();
    let options = ExecuteOptions::default();
    for number in 0..RECORDS {
        from.execute(numbered(number), create(), &options).await.unwrap();
    }
    assert_eq!(transfer(&from, &to).await, usize::from(RECORDS));
    for (changed, expected) in [(0, 0), (1, 1), (100, 100), (RECORDS - 1, RECORDS)] {
        for number in 0..changed {
            from.execute(numbered(number), count(1), &options).await.unwrap();
        }
        assert_eq!(transfer(&from, &to).await, usize::from(expected), "{changed} changed");
    }
    from.execute(numbered(3), revoke(), &options).await.unwrap();
    from.execute(numbered(RECORDS), create(), &options).await.unwrap();
    assert_eq!(transfer(&from, &to).await, 2);
}
