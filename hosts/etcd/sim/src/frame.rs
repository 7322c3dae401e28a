//! The frames of HTTP/2. RFC 9113, sections 4.1 and 6, has their layout.

use bytes::{Bytes, BytesMut};

/// A client sends this before its first frame.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const PING: u8 = 6;
pub(crate) const GOAWAY: u8 = 7;
pub(crate) const CONTINUATION: u8 = 9;

pub(crate) const ACK: u8 = 0x1;
pub(crate) const END_STREAM: u8 = 0x1;
pub(crate) const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

const HEADER_BYTES: usize = 9;
const PRIORITY_BYTES: usize = 5;

pub(crate) struct Frame {
    pub(crate) kind: u8,
    flags: u8,
    pub(crate) stream: u32,
    /// The whole frame, including its header.
    pub(crate) bytes: Bytes,
}

impl Frame {
    /// Removes the first frame, if it is complete.
    pub(crate) fn take(buffer: &mut BytesMut) -> Option<Self> {
        let &[a, b, c, kind, flags, ref stream @ ..] = buffer.first_chunk::<HEADER_BYTES>()?;
        let stream = u32::from_be_bytes(*stream);
        let length = HEADER_BYTES + u32::from_be_bytes([0, a, b, c]) as usize;
        (length <= buffer.len()).then(|| Self {
            kind,
            flags,
            stream,
            bytes: buffer.split_to(length).freeze(),
        })
    }

    pub(crate) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Returns the payload without padding and priority. It is empty if the frame is malformed.
    pub(crate) fn payload(&self) -> &[u8] {
        let payload = &self.bytes[HEADER_BYTES..];
        let is_padded = matches!(self.kind, DATA | HEADERS) && self.has(PADDED);
        let has_priority = self.kind == HEADERS && self.has(PRIORITY);
        let padding = payload.first().filter(|_| is_padded).copied().unwrap_or_default();
        let start = usize::from(is_padded) + usize::from(has_priority) * PRIORITY_BYTES;
        payload.get(start..payload.len().saturating_sub(padding.into())).unwrap_or_default()
    }
}
