//! The fields of an X.509 certificate that rustls does not expose. RFC 5280, section 4.1, has the layout.
#![expect(
    clippy::redundant_closure_for_method_calls,
    reason = "yasna's methods are not generic enough in their lifetimes"
)]

use lessor_raft::internal::provider;
use yasna::parse_der;

/// The object identifier 2.5.4.3, in DER.
const COMMON_NAME: &[u8] = &[6, 3, 85, 4, 3];
/// The tag of the version, which X.509 v1 omits.
const VERSION: u8 = 0xa0;

pub(crate) struct Certificate {
    signed: Vec<u8>,
    signature: Vec<u8>,
    subject: Vec<u8>,
    key: Vec<u8>,
}

impl Certificate {
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let [signed, _algorithm, signature] = sequence(der)?.try_into().ok()?;
        let mut fields = sequence(&signed)?.into_iter().skip_while(|field| field[0] == VERSION);
        // The subject follows the serial number, the algorithm, the issuer and the validity.
        let subject = fields.nth(4)?;
        let key = bits(sequence(&fields.next()?)?.get(1)?)?;
        Some(Self { signed, signature: bits(&signature)?, subject, key })
    }

    /// Returns the subject's common name. If there are several, the last one counts, as in Go.
    pub(crate) fn common_name(&self) -> Option<String> {
        let mut name = None;
        for set in sequence(&self.subject)? {
            for attribute in parse_der(&set, |set| set.collect_set_of(|it| it.read_der())).ok()? {
                let [kind, value] = sequence(&attribute)?.try_into().ok()?;
                if kind == COMMON_NAME {
                    name = Some(parse_der(&value, |it| it.read_tagged_der()).ok()?);
                }
            }
        }
        String::from_utf8(name?.value().to_vec()).ok()
    }

    /// Whether this certificate has the key of `authority`, or is signed with that key.
    pub(crate) fn derives_from(&self, authority: &Self) -> bool {
        let mut algorithms = provider().signature_verification_algorithms.all.iter();
        self.key == authority.key
            || algorithms.any(|it| {
                it.verify_signature(&authority.key, &self.signed, &self.signature).is_ok()
            })
    }
}

fn sequence(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    parse_der(der, |sequence| sequence.collect_sequence_of(|it| it.read_der())).ok()
}

fn bits(der: &[u8]) -> Option<Vec<u8>> {
    parse_der(der, |it| it.read_bitvec_bytes()).ok().map(|(bytes, _)| bytes)
}
