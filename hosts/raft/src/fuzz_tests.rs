//! Mutation fuzzing of everything that decodes bytes from the peer port. Each seed is one input.

use lessor::MemberId;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use tokio::io::AsyncWriteExt;

use crate::codec::{self, to_postcard};
use crate::format_tests::{frames, transcode};
use crate::identity::Stores;
use crate::storage::snapshot;
use crate::transport::frame::tests::pipe;
use crate::transport::handshake::Hello;

fn mutants(prepare: fn(Vec<u8>) -> Vec<u8>) -> impl Iterator<Item = Vec<u8>> {
    let corpus = frames("protocol-8.txt").into_iter().map(|frame| frame.1);
    let hello = Hello::of_admin("leases", MemberId(2)).encode();
    mutants_of(corpus.chain([hello]).map(prepare).collect())
}

/// Frames with a few bytes changed, inserted, removed or spliced in from another one.
pub(crate) fn mutants_of(corpus: Vec<Vec<u8>>) -> impl Iterator<Item = Vec<u8>> {
    test_support::seeds::or(0..30_000).map(move |seed| {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |end: usize| random.next_u32() as usize % end;
        let mut bytes = corpus[below(corpus.len())].clone();
        for _ in 0..=below(3) {
            let other = &corpus[below(corpus.len())];
            let insert = match below(5) {
                0 => Vec::new(),
                1 => vec![0xff; below(11)],
                2 => other[below(other.len())..].to_vec(),
                _ => vec![u8::try_from(below(256)).unwrap()],
            };
            let at = below(bytes.len() + 1);
            bytes.splice(at..bytes.len().min(at + below(3)), insert);
        }
        bytes
    })
}

#[test]
fn a_message_is_rejected_or_survives_a_round_trip() {
    let own = Hello::of_member("leases", MemberId(2), "");
    let mut accepted = 0;
    for bytes in mutants(|frame| frame) {
        for kind in ["call", "reply", "message"] {
            let Some((again, meaning)) = transcode(kind, &bytes) else { continue };
            assert_eq!(
                transcode(kind, &again).map(|(_, meaning)| meaning),
                Some(meaning),
                "{kind} {bytes:02x?}"
            );
            accepted += 1;
        }
        // These must not panic.
        let _ = own.check(&bytes);
        let Some(message) = codec::decode(&bytes).and_then(|envelope| envelope.message) else {
            continue;
        };
        let _ = snapshot::decode(1, &message.get_snapshot().data);
        for entry in &message.entries {
            let _ = (codec::decode_entry(entry), codec::decode_address(entry));
        }
    }
    assert!(accepted > 1_000, "only {accepted} mutants got past the first checks");
}

#[tokio::test(start_paused = true)]
async fn the_frames_read_from_a_stream_are_a_prefix_of_it() {
    let framed = |frame: Vec<u8>| {
        [u32::try_from(frame.len()).unwrap().to_le_bytes().to_vec(), frame].concat()
    };
    for bytes in mutants(framed) {
        let (mut sender, mut reader) = pipe();
        sender.write_all(&bytes).await.unwrap();
        drop(sender);
        let mut read = Vec::new();
        while let Ok(frame) = reader.read(u32::MAX).await {
            read.extend(framed(frame));
        }
        assert!(bytes.starts_with(&read), "{bytes:02x?}");
    }
}

/// RUSTSEC-2024-0437 is in the code that skips unknown groups, so even a well-formed one must not reach it.
#[test]
fn groups_are_rejected_at_every_level() {
    let field = |number: u8, value: &[u8]| [vec![number << 3 | 2], to_postcard(&value)].concat();
    // Field 31, start and end of a group.
    let groups = vec![0xfb, 0x01, 0xfc, 0x01];
    // Type `EntryConfChange`, index 1.
    let conf_change = [vec![0x08, 1, 0x18, 1], field(4, &groups)].concat();
    let messages = [
        field(7, &groups),
        field(7, &conf_change),
        field(9, &groups),
        field(9, &field(2, &groups)),
        field(9, &field(2, &field(1, &groups))),
        groups,
    ];
    for message in messages {
        assert!(<raft::eraftpb::Message as protobuf::Message>::parse_from_bytes(&message).is_ok());
        let header = codec::encode(&Stores::default(), None, None);
        assert!(codec::decode(&header).is_some());
        assert!(codec::decode(&[header, message].concat()).is_none());
    }
}
