//! The signals that `STOPSIGNAL` accepts.

const NAMES: &str = "ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR QUIT RTMAX RTMIN SEGV STKFLT \
                     STOP SYS TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ";
const NUMBER_MAX: u8 = 64;
/// Real-time signals are counted from the nearer end of their range.
const REAL_TIME_OFFSET_MAX: u8 = 15;

/// Whether a text is the number or the name of a Linux signal. The case and the prefix `SIG` do not matter.
pub(super) fn is_valid(signal: &str) -> bool {
    let is_number = |text: &str, maximum| text.parse().is_ok_and(|number| (1..=maximum).contains(&number));

    let upper = signal.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    match name.strip_prefix("RTMIN+").or(name.strip_prefix("RTMAX-")) {
        Some(offset) => is_number(offset, REAL_TIME_OFFSET_MAX),
        None => is_number(signal, NUMBER_MAX) || NAMES.split(' ').any(|candidate| candidate == name),
    }
}
