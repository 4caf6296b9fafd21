// Durations and quantities: reading those of Kubernetes, and writing them for people.

/** @type {Record<string, number>} */
const SECONDS = { y: 365 * 86400, d: 86400, h: 3600, m: 60, s: 1 };
const DECIMAL = { n: 1e-9, u: 1e-6, m: 1e-3, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, E: 1e18 };
const BINARY = { Ki: 2 ** 10, Mi: 2 ** 20, Gi: 2 ** 30, Ti: 2 ** 40, Pi: 2 ** 50, Ei: 2 ** 60 };
/** Factors of the suffixes of quantities. @type {Record<string, number>} */
const FACTORS = { ...DECIMAL, ...BINARY };
const BYTE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
const NUMBERS = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });

/** Formats seconds like kubectl, in the largest unit that fits twice. @param {number} seconds */
export function duration(seconds) {
  const [unit, length] = Object.entries(SECONDS).find(([, size]) => seconds >= 2 * size) ?? ['s', 1];
  return `${Math.floor(Math.max(0, seconds) / length)}${unit}`;
}

/** Returns the seconds of a duration such as `3m20s`, or NaN for any other string. @param {string} text */
export function parseDuration(text) {
  if (!/^(\d+[ydhms])+$/.test(text)) return NaN;
  return [...text.matchAll(/(\d+)(\D)/g)].reduce((sum, [, number, unit]) => sum + Number(number) * SECONDS[unit], 0);
}

/** @param {string} time */
export const secondsSince = (time = '') => (Date.now() - Date.parse(time)) / 1000;

/** @param {string} [time] */
export const age = (time) => duration(secondsSince(time));

/** Returns the number of a quantity such as `250m` or `1Gi`, or NaN for any other string. */
export function parseQuantity(quantity = '0') {
  const [, number, suffix] = /^([\d.]+(?:e[+-]?\d+)?)([a-zA-Z]*)$/.exec(quantity) ?? [];
  return Number(number) * (suffix ? FACTORS[suffix] : 1);
}

/** Formats a number with three significant digits. @param {number} value */
export const rounded = (value) => NUMBERS.format(value);

/** @param {number} cores */
export const cpu = (cores) => (cores < 1 ? `${Math.ceil(cores * 1000)}m` : rounded(cores));

/** @param {number} value */
export function bytes(value) {
  const power = Math.min(BYTE_UNITS.length - 1, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${rounded(value / 1024 ** power)} ${BYTE_UNITS[power]}`;
}

/** @param {number} number @param {string} noun */
export const count = (number, noun) => `${number.toLocaleString('en')} ${noun}${number === 1 ? '' : 's'}`;

/** Returns `KEY=VALUE` for each entry. @param {Strings} map */
export const pairs = (map = {}) => Object.entries(map).map(([key, value]) => `${key}=${value}`);
