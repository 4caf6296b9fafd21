//! Stream protocols of exec, attach and port-forward.

use bytes::Bytes;
use streams::channels::{ChannelEncoding, ChannelMessage};
use streams::spdy::frame::{CONTROL_MAX, Frame, FrameHeader, HEADER_LENGTH};
use streams::spdy::headers;

/// Each valid frame of an SPDY connection survives a round trip.
pub(crate) fn spdy(mut data: &[u8]) {
    let mut reader = headers::Reader::default();
    let mut writer = headers::Writer::default();
    let mut second_reader = headers::Reader::default();
    while let Some((head, rest)) = data.split_first_chunk::<HEADER_LENGTH>() {
        let Ok(head) = FrameHeader::parse(*head) else { return };
        let (FrameHeader::Data { length, .. } | FrameHeader::Control { length, .. }) = head;
        let (body, rest) = rest.split_at(length.min(rest.len()));
        data = rest;
        let FrameHeader::Control { kind, flags, length } = head else { continue };
        assert!(length <= CONTROL_MAX);
        let Ok(frame) = Frame::parse(kind, flags, body, &mut reader) else { return };
        let Some(frame) = frame else { continue };
        let written = frame.write(&mut writer).unwrap();
        let (head, body) = written.split_first_chunk::<HEADER_LENGTH>().unwrap();
        let Ok(FrameHeader::Control { kind, flags, length }) = FrameHeader::parse(*head) else { panic!("{frame:?}") };
        assert_eq!(length, body.len());
        assert_eq!(Frame::parse(kind, flags, body, &mut second_reader), Ok(Some(frame)));
    }
}

/// WebSocket messages of channels survive a round trip, in every encoding.
pub(crate) fn channels(data: &[u8]) {
    let message = Bytes::copy_from_slice(data);
    for encoding in [(false, false), (false, true), (true, false)]
        .map(|(text, closes)| ChannelEncoding { base64: text, can_close: closes })
    {
        if let Some(ChannelMessage::Data(channel, bytes)) = encoding.decode(&message) {
            let written = encoding.encode(channel, &bytes);
            assert_eq!(encoding.decode(&written.into()), Some(ChannelMessage::Data(channel, bytes)), "{encoding:?}");
        }
    }
}
