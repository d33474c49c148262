// Keys and values are strings with one character for each byte, so they sort as in the store.
// People see them as text, with `\xNN` for each byte that is no visible text and `\\` for `\`.

import {make} from './elements.js';

const decoder = new TextDecoder('utf-8', {fatal: true, ignoreBOM: true});
const INVISIBLE = /[\p{C}\p{Zl}\p{Zp}]/u;
const NOT_PLAIN = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -~]|\\/g;

export const encode = (text) => Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join('');

export function decode(bytes) {
  try {
    return decoder.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
  } catch {
    return null;
  }
}

/** `null` unless a text area would show all of it, and give it back unchanged. */
export function plain(bytes) {
  const text = decode(bytes);
  return text === null || INVISIBLE.test(text.replace(/[\n\t]/g, '')) ? null : text;
}

/** JSON with an escape for each character that would not be seen. */
export const visibleJson = (json) => json.replace(new RegExp(INVISIBLE, 'gu'),
  (char) => char.replace(/./gs, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`));

export const escaped = (bytes) => bytes.replace(NOT_PLAIN, (part) => {
  if (part === '\\') return '\\\\';
  const text = part.length > 1 && decode(part);
  if (text && !INVISIBLE.test(text)) return text;
  return Array.from(part, (byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, '0')}`).join('');
});

export const unescaped = (text) => encode(text).replace(
  /\\(?:\\|x([0-9a-fA-F]{2}))/g, (_, hex) => (hex ? String.fromCharCode(parseInt(hex, 16)) : '\\'));

/** On one line, and cut after `most` bytes. */
export const short = (bytes, most = 200) =>
  make('span', {class: 'bytes'}, escaped(bytes.slice(0, most)), bytes.length > most && '…');
export const whole = (bytes) => make('pre', {class: 'bytes'}, plain(bytes) ?? escaped(bytes));

/** Says so if a typed prefix looks like a list or a pattern. */
export const takenLiterally = (prefixes) => prefixes.some((prefix) => /[,*]|^\s|\s$/.test(prefix))
  && make('span', {class: 'caution'}, ' A comma, a * or a space in a prefix stands for itself.');

/** The first key above all that begin with `prefix`, or a zero byte if there is none. */
export function endOf(prefix) {
  const kept = prefix.replace(/\xff+$/, '');
  return kept ? kept.slice(0, -1) + String.fromCharCode(kept.charCodeAt(kept.length - 1) + 1) : '\0';
}
