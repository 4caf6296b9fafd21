//! Reads and changes the elements of nftables sets by netlink. The program `nft` would need ten times as long for a
//! change, and a second for ten thousand Services.

use std::io;

use super::elements::{Element, Value};
use super::family::{Family, INET};
use super::netlink::{MessageBuffer, NetlinkSocket, attributes, find_attribute, flags};

/// Most bytes of elements in one message. The length of an attribute has 16 bits.
const MESSAGE_MAX: usize = 32_000;

/// Numbers from `linux/netfilter/nfnetlink.h` and `nf_tables.h`.
pub(crate) const SUBSYSTEM: u16 = 10;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
const NEW_ELEMENT: u16 = SUBSYSTEM << 8 | 12;
const GET_ELEMENT: u16 = SUBSYSTEM << 8 | 13;
const DELETE_ELEMENT: u16 = SUBSYSTEM << 8 | 14;
const GET_CHAIN: u16 = SUBSYSTEM << 8 | 4;
const CHAIN_TABLE: u16 = 1;
const CHAIN_NAME: u16 = 3;
const LIST_TABLE: u16 = 1;
const LIST_SET: u16 = 2;
const LIST_ELEMENTS: u16 = 3;
const LIST_ITEM: u16 = 1;
const ELEMENT_KEY: u16 = 1;
const ELEMENT_VALUE: u16 = 2;
const ELEMENT_LAST_KEY: u16 = 10;
const DATA_VALUE: u16 = 1;
const DATA_VERDICT: u16 = 2;
const VERDICT_CODE: u16 = 1;
const VERDICT_CHAIN: u16 = 2;
const GOTO: i32 = -4;

/// Changes of a table that take effect together.
#[derive(Debug)]
pub(crate) struct Transaction<'a> {
    pub(crate) table: &'a str,
    family: u8,
    buffer: MessageBuffer,
    is_empty: bool,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(table: &'a str, family: Family) -> Self {
        Self::with_number(table, family.number())
    }

    /// Begins a change of a table for both address families.
    pub(crate) fn inet(table: &'a str) -> Self {
        Self::with_number(table, INET)
    }

    fn with_number(table: &'a str, family: u8) -> Self {
        let mut buffer = MessageBuffer::default();
        buffer.message(BATCH_BEGIN, flags::REQUEST, 0, SUBSYSTEM, |_| ());
        Self { table, family, buffer, is_empty: true }
    }

    /// Number of bytes of all changes.
    pub(crate) fn len(&self) -> usize {
        self.buffer.len()
    }

    /// Adds elements. Those of one set should be adjacent.
    pub(crate) fn add(&mut self, elements: &[Element]) {
        self.change(NEW_ELEMENT, flags::REQUEST | flags::CREATE, elements);
    }

    /// Deletes elements.
    pub(crate) fn delete(&mut self, elements: &[Element]) {
        self.change(DELETE_ELEMENT, flags::REQUEST, elements);
    }

    fn change(&mut self, kind: u16, flags: u16, elements: &[Element]) {
        for of_set in elements.chunk_by(|a, b| a.set == b.set) {
            let mut rest = of_set.iter().peekable();
            while let Some(first) = rest.peek() {
                self.is_empty = false;
                let set = first.set;
                self.buffer.message(kind, flags, self.family, 0, |message| {
                    message.text(LIST_TABLE, self.table);
                    message.text(LIST_SET, set);
                    message.nested(LIST_ELEMENTS, |list| {
                        let start = list.len();
                        while list.len() - start < MESSAGE_MAX
                            && let Some(element) = rest.next()
                        {
                            list.nested(LIST_ITEM, |item| write(item, element));
                        }
                    });
                });
            }
        }
    }

    /// Adds a change of anything else in the table.
    pub(crate) fn message(&mut self, operation: u16, flags: u16, body: impl FnOnce(&mut MessageBuffer)) {
        self.is_empty = false;
        self.buffer.message(SUBSYSTEM << 8 | operation, flags::REQUEST | flags, self.family, 0, body);
    }

    /// Sends the changes, if there are any. They take effect as a whole, or not at all.
    pub(crate) fn commit(mut self, socket: &NetlinkSocket) -> io::Result<()> {
        if self.is_empty {
            return Ok(());
        }
        self.buffer.message(BATCH_END, flags::REQUEST, 0, SUBSYSTEM, |_| ());
        socket.send(&self.buffer)
    }
}

fn write(item: &mut MessageBuffer, element: &Element) {
    item.nested(ELEMENT_KEY, |key| key.attribute(DATA_VALUE, &element.key));
    if let Some(last) = &element.last_key {
        item.nested(ELEMENT_LAST_KEY, |key| key.attribute(DATA_VALUE, last));
    }
    match &element.value {
        None => {}
        Some(Value::Data(data)) => item.nested(ELEMENT_VALUE, |value| value.attribute(DATA_VALUE, data)),
        Some(Value::Goto(chain)) => item.nested(ELEMENT_VALUE, |value| {
            value.nested(DATA_VERDICT, |verdict| {
                verdict.attribute(VERDICT_CODE, &GOTO.to_be_bytes());
                verdict.text(VERDICT_CHAIN, chain);
            });
        }),
    }
}

/// Returns the elements of a set.
pub(crate) fn list(socket: &NetlinkSocket, table: &str, family: Family, set: &'static str) -> io::Result<Vec<Element>> {
    let mut request = MessageBuffer::default();
    request.message(GET_ELEMENT, flags::REQUEST | flags::DUMP, family.number(), 0, |message| {
        message.text(LIST_TABLE, table);
        message.text(LIST_SET, set);
    });
    let mut all = Vec::new();
    socket.list(&request, |message| {
        let list = find_attribute(message, LIST_ELEMENTS).unwrap_or_default();
        all.extend(attributes(list).filter_map(|(_, item)| read(item, set)));
    })?;
    Ok(all)
}

fn read(item: &[u8], set: &'static str) -> Option<Element> {
    let data = |kind| Some(find_attribute(find_attribute(item, kind)?, DATA_VALUE)?.to_vec());
    let chain = || {
        let verdict = find_attribute(find_attribute(item, ELEMENT_VALUE)?, DATA_VERDICT)?;
        let name = find_attribute(verdict, VERDICT_CHAIN)?;
        Some(String::from_utf8_lossy(name.strip_suffix(&[0]).unwrap_or(name)).into_owned())
    };
    let value = data(ELEMENT_VALUE).map(Value::Data).or_else(|| chain().map(Value::Goto));
    Some(Element { set, key: data(ELEMENT_KEY)?, last_key: data(ELEMENT_LAST_KEY), value })
}

/// Whether a table exists and has this chain.
pub(crate) fn has_chain(socket: &NetlinkSocket, table: &str, family: Family, chain: &str) -> io::Result<bool> {
    let mut request = MessageBuffer::default();
    request.message(GET_CHAIN, flags::REQUEST | flags::ACK, family.number(), 0, |message| {
        message.text(CHAIN_TABLE, table);
        message.text(CHAIN_NAME, chain);
    });
    match socket.list(&request, |_| ()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        other => other.map(|()| true),
    }
}
