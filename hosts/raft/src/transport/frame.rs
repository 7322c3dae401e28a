//! Frames on a byte stream: a little-endian `u32` length, then the bytes. An empty frame is a keepalive.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, BufWriter, ReadHalf, WriteHalf};
use tokio::sync::mpsc;

use super::platform::{Platform, Stream, timeout};
use crate::knobs;

const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The read timeout. The operating system would take minutes to notice a black hole.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Connection {
    pub(crate) reader: FrameReader,
    pub(crate) writer: FrameWriter,
}

pub(crate) struct FrameReader {
    platform: Arc<dyn Platform>,
    stream: BufReader<ReadHalf<Stream>>,
}

pub(crate) struct FrameWriter {
    platform: Arc<dyn Platform>,
    stream: BufWriter<WriteHalf<Stream>>,
}

impl Connection {
    pub(crate) fn new(platform: Arc<dyn Platform>, stream: Stream) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        Self {
            reader: FrameReader { platform: platform.clone(), stream: BufReader::new(reader) },
            writer: FrameWriter { platform, stream: BufWriter::new(writer) },
        }
    }
}

impl FrameReader {
    /// The next frame that is not a keepalive.
    pub(crate) async fn next(&mut self) -> io::Result<Vec<u8>> {
        loop {
            let frame = self.read(u32::MAX).await?;
            if !frame.is_empty() {
                return Ok(frame);
            }
        }
    }

    /// Reads one frame. There is no timeout as long as bytes keep arriving.
    pub(crate) async fn read(&mut self, max_len: u32) -> io::Result<Vec<u8>> {
        let len = timeout(&*self.platform, IDLE_TIMEOUT, self.stream.read_u32_le()).await??;
        if len > max_len {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut frame = Vec::with_capacity(knobs::MAX_PREALLOCATION.get().min(len as usize));
        let mut rest = (&mut self.stream).take(len.into());
        while rest.limit() > 0 {
            if timeout(&*self.platform, IDLE_TIMEOUT, rest.read_buf(&mut frame)).await?? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(frame)
    }
}

impl FrameWriter {
    pub(crate) async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        self.write(frame).await?;
        self.stream.flush().await
    }

    /// Sends what a queue yields until it closes, and keepalives while it is empty.
    pub(crate) async fn send_loop<T, F: AsRef<[u8]>>(
        &mut self,
        queue: &mut mpsc::Receiver<T>,
        mut encode: impl FnMut(T) -> F,
    ) -> io::Result<()> {
        loop {
            match timeout(&*self.platform, KEEPALIVE_INTERVAL, queue.recv()).await {
                Ok(Some(item)) => self.write(encode(item).as_ref()).await?,
                Ok(None) => return Ok(()),
                Err(_) => self.write(&[]).await?,
            }
            if queue.is_empty() {
                self.stream.flush().await?;
            }
        }
    }

    /// Sends only keepalives, until that fails.
    pub(crate) async fn keepalive_loop(&mut self) {
        while self.send(&[]).await.is_ok() {
            self.platform.sleep(KEEPALIVE_INTERVAL).await;
        }
    }

    async fn write(&mut self, frame: &[u8]) -> io::Result<()> {
        let len = u32::try_from(frame.len()).map_err(io::Error::other)?;
        self.stream.write_all(&len.to_le_bytes()).await?;
        self.stream.write_all(frame).await
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tokio::io::{DuplexStream, duplex};
    use tokio::time::sleep;

    use super::super::platform::TokioPlatform;
    use super::*;

    pub(crate) fn pipe() -> (DuplexStream, FrameReader) {
        let (sender, receiver) = duplex(1 << 20);
        (sender, Connection::new(Arc::new(TokioPlatform::current()), Box::new(receiver)).reader)
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_frame_arrives_and_silence_times_out() {
        let (mut sender, mut reader) = pipe();
        let trickle = async {
            sender.write_all(&100_u32.to_le_bytes()).await.unwrap();
            for _ in 0..100 {
                sleep(KEEPALIVE_INTERVAL * 2).await;
                sender.write_all(&[7]).await.unwrap();
            }
        };
        let (frame, ()) = tokio::join!(biased; reader.next(), trickle);
        assert_eq!(frame.unwrap(), [7; 100]);
        assert_eq!(reader.next().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn a_truncated_frame_is_an_error() {
        let (mut sender, mut reader) = pipe();
        sender.write_all(&100_u32.to_le_bytes()).await.unwrap();
        sender.write_all(&[7; 50]).await.unwrap();
        drop(sender);
        assert_eq!(reader.next().await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
