//! A table that refuses new connections of pods while the table of network policies is missing.
//!
//! `nft flush ruleset` spares only tables that a netlink socket owns (Linux 5.13). The table of policies cannot be one: it must
//! outlive the agent, and `nft` could not change it. So it marks each packet that it has checked, and this small owned table
//! drops the others. The kernel deletes it when its socket is closed.

use std::io;

use crate::netlink::{MessageBuffer, NetlinkSocket, flags};
use crate::set_elements::Transaction;
use crate::tables::TABLE_NAME;

/// Bit in the mark of packets that have passed the table of policies.
pub(super) const CHECKED: u32 = 0x1000_0000;

/// Numbers from `linux/netfilter.h` and `linux/netfilter/nf_tables.h`: operations, then values of attributes.
const NEW_TABLE: u16 = 0;
const DELETE_TABLE: u16 = 2;
const NEW_CHAIN: u16 = 3;
const NEW_RULE: u16 = 6;
const OWNER: u32 = 2;
const HOOK_INPUT: u32 = 1;
const HOOK_FORWARD: u32 = 2;
const META_MARK: u32 = 3;
const META_IIFNAME: u32 = 6;
const META_OIFNAME: u32 = 7;
const CT_STATE: u32 = 0;
const ESTABLISHED_OR_RELATED: u32 = 2 | 4;
const VERDICT_REGISTER: u32 = 0;
const REGISTER: u32 = 1;
const EQUAL: u32 = 0;
const DROP: u32 = 0;

/// Priority of the chains, right after those of the policies.
const PRIORITY: u32 = 1;

/// Creates the table for the interfaces that begin with `name`.
pub(super) fn create(socket: &NetlinkSocket, name: &str) -> io::Result<()> {
    const TABLE_FLAGS: u16 = 2;
    let table = table_name(name);
    let mut transaction = Transaction::inet(&table);
    transaction.message(NEW_TABLE, flags::CREATE, |message| {
        message.text(TABLE_NAME, &table);
        message.attribute(TABLE_FLAGS, &OWNER.to_be_bytes());
    });

    let chains: [(_, _, &[u32]); 2] =
        [("input", HOOK_INPUT, &[META_IIFNAME]), ("forward", HOOK_FORWARD, &[META_IIFNAME, META_OIFNAME])];
    for (chain, hook, interfaces) in chains {
        transaction.message(NEW_CHAIN, flags::CREATE, |message| write_chain(message, &table, chain, hook));
        for interface in interfaces {
            transaction.message(NEW_RULE, flags::CREATE | flags::APPEND, |message| {
                const RULE_CHAIN: u16 = 2;
                const RULE_EXPRESSIONS: u16 = 4;
                message.text(TABLE_NAME, &table);
                message.text(RULE_CHAIN, chain);
                message.nested(RULE_EXPRESSIONS, |list| write_rule(list, *interface, name));
            });
        }
    }
    transaction.commit(socket)
}

/// Deletes the table that [`create`] has created with this socket.
pub(super) fn delete(socket: &NetlinkSocket, name: &str) -> io::Result<()> {
    let table = table_name(name);
    let mut transaction = Transaction::inet(&table);
    transaction.message(DELETE_TABLE, 0, |message| message.text(TABLE_NAME, &table));
    transaction.commit(socket)
}

fn table_name(name: &str) -> String {
    format!("{name}-guard")
}

fn write_chain(message: &mut MessageBuffer, table: &str, chain: &str, hook: u32) {
    const CHAIN_NAME: u16 = 3;
    const CHAIN_HOOK: u16 = 4;
    const CHAIN_TYPE: u16 = 7;
    message.text(TABLE_NAME, table);
    message.text(CHAIN_NAME, chain);
    message.text(CHAIN_TYPE, "filter");
    message.nested(CHAIN_HOOK, |fields| write_fields(fields, &[Field::Number(hook), Field::Number(PRIORITY)]));
}

/// Writes `INTERFACE "PREFIX*" ct state & (established | related) == 0 meta mark & CHECKED == 0 drop`.
fn write_rule(list: &mut MessageBuffer, interface: u32, prefix: &str) {
    use Field::{Data, Number, Verdict};
    let mut expression = |name: &str, fields: &[Field<'_>]| {
        list.nested(1, |item| {
            item.text(1, name);
            item.nested(2, |data| write_fields(data, fields));
        });
    };

    expression("meta", &[Number(REGISTER), Number(interface)]);
    expression("cmp", &[Number(REGISTER), Number(EQUAL), Data(prefix.as_bytes())]);
    for (source, key, bits) in [("ct", CT_STATE, ESTABLISHED_OR_RELATED), ("meta", META_MARK, CHECKED)] {
        expression(source, &[Number(REGISTER), Number(key)]);
        expression(
            "bitwise",
            &[Number(REGISTER), Number(REGISTER), Number(4), Data(&bits.to_ne_bytes()), Data(&[0; 4])],
        );
        expression("cmp", &[Number(REGISTER), Number(EQUAL), Data(&[0; 4])]);
    }
    expression("immediate", &[Number(VERDICT_REGISTER), Verdict(DROP)]);
}

/// The value of an attribute. The kernel's header numbers the attributes of an expression from 1, in the order used here.
enum Field<'a> {
    Number(u32),
    Data(&'a [u8]),
    Verdict(u32),
}

fn write_fields(message: &mut MessageBuffer, fields: &[Field<'_>]) {
    for (kind, field) in (1..).zip(fields) {
        match field {
            Field::Number(number) => message.attribute(kind, &number.to_be_bytes()),
            Field::Data(bytes) => message.nested(kind, |data| data.attribute(1, bytes)),
            Field::Verdict(code) => {
                message.nested(kind, |data| data.nested(2, |it| it.attribute(1, &code.to_be_bytes())));
            }
        }
    }
}
