//! Writes chains and rules as netlink messages, for the few tables that the program `nft` cannot load, or not fast enough.

use super::netlink::{MessageBuffer, flags};
use super::set_elements::Transaction;
use super::tables::TABLE_NAME;

/// Numbers from `linux/netfilter/nf_tables.h`: operations, then values of attributes.
pub(crate) const NEW_TABLE: u16 = 0;
const NEW_CHAIN: u16 = 3;
const NEW_RULE: u16 = 6;
pub(crate) const REGISTER: u32 = 1;
pub(crate) const EQUAL: u32 = 0;

/// The value of an attribute. The kernel's header numbers the attributes of an expression from 1, in the order used here.
pub(crate) enum Field<'a> {
    Absent,
    Number(u32),
    Data(&'a [u8]),
    Verdict(u32),
}

impl Transaction<'_> {
    /// Adds a chain of the type `filter`.
    pub(crate) fn add_base_chain(&mut self, chain: &str, hook: u32, priority: i32) {
        const CHAIN_NAME: u16 = 3;
        const CHAIN_HOOK: u16 = 4;
        const CHAIN_TYPE: u16 = 7;
        let (table, position) = (self.table, [Field::Number(hook), Field::Number(priority.cast_unsigned())]);
        self.message(NEW_CHAIN, flags::CREATE, |message| {
            message.text(TABLE_NAME, table);
            message.text(CHAIN_NAME, chain);
            message.text(CHAIN_TYPE, "filter");
            message.nested(CHAIN_HOOK, |fields| write_fields(fields, &position));
        });
    }

    /// Appends a rule, whose expressions a function adds with [`write`].
    pub(crate) fn add_rule(&mut self, chain: &str, expressions: impl FnOnce(&mut MessageBuffer)) {
        const RULE_CHAIN: u16 = 2;
        const RULE_EXPRESSIONS: u16 = 4;
        let table = self.table;
        self.message(NEW_RULE, flags::CREATE | flags::APPEND, |message| {
            message.text(TABLE_NAME, table);
            message.text(RULE_CHAIN, chain);
            message.nested(RULE_EXPRESSIONS, expressions);
        });
    }
}

/// Appends an expression to those of a rule.
pub(crate) fn write(list: &mut MessageBuffer, name: &str, fields: &[Field<'_>]) {
    list.nested(1, |item| {
        item.text(1, name);
        item.nested(2, |data| write_fields(data, fields));
    });
}

fn write_fields(message: &mut MessageBuffer, fields: &[Field<'_>]) {
    for (kind, field) in (1..).zip(fields) {
        match field {
            Field::Absent => {}
            Field::Number(number) => message.attribute(kind, &number.to_be_bytes()),
            Field::Data(bytes) => message.nested(kind, |data| data.attribute(1, bytes)),
            Field::Verdict(code) => {
                message.nested(kind, |data| data.nested(2, |it| it.attribute(1, &code.to_be_bytes())));
            }
        }
    }
}
