//! A group that the release a143d00 left behind, as after `kill -9`, serves again.

use std::fs::File;

use flate2::read::GzDecoder;
use lessor::{Request, Response};

use crate::group::{Group, lease};
use crate::values::{Values, put};

#[tokio::test(flavor = "multi_thread")]
async fn a_released_group_applies_the_rest_of_its_log() {
    let mut group = Group::prepare(3);
    for member in 1..=3 {
        let fixture =
            File::open(format!("tests/fixtures/a143d00/member-{member}.redb.gz")).unwrap();
        std::io::copy(
            &mut GzDecoder::new(fixture),
            &mut File::create(group.store(member)).unwrap(),
        )
        .unwrap();
        let mut config = group.config(member);
        config.store = |store| store.host_tables(Values);
        group.open_as(member, config).await.unwrap();
    }
    // The command that wrote `key` is only in the logs.
    let (_, items) = group.ask(Request::Items { id: lease(1), after: None, limit: 9 }).await;
    assert_eq!(items, Response::Items(Some(vec!["a".into(), "key".into()])));
    let (_, previous) = group.ask(put("key", "value")).await;
    assert!(matches!(previous, Response::Host { reply, .. } if reply == b"value"));
    group.ask(Request::Renew { id: lease(-2) }).await;
}
