// Formats numbers, times and text for display. It avoids `Intl`, which would delay the first paint.
//
// Durations are in seconds, and timestamps in seconds since 1970, as the server sends them.

/* eslint-disable no-magic-numbers -- Powers of ten are clearer here than names for them. */

export const MINUTE_S = 60;
const HOUR_S = 3_600;
const DAY_S = 86_400;

export function nowSeconds() {
  return Date.now() / 1e3;
}

// count(12345) is "12,345".
export function count(number) {
  return String(number).replace(/\B(?=(\d{3})+$)/g, ",");
}

// compact(12345) is "12.3K".
export function compact(number) {
  if (number < 1e4) return count(Math.round(number));
  const scaled = (unit) => (number / unit).toFixed(number < 100 * unit ? 1 : 0);
  return number < 1e6 ? `${scaled(1e3)}K` : `${scaled(1e6)}M`;
}

export function bytes(number) {
  const scaled = (unit) => (number / unit).toFixed(number < 10 * unit ? 1 : 0);
  return number < 1e9 ? `${scaled(1e6)} MB` : `${scaled(1e9)} GB`;
}

export function rate(perSecond) {
  if (!perSecond) return "0/s";
  if (perSecond < 0.05) return "<0.1/s";
  return perSecond < 10 ? `${perSecond.toFixed(1)}/s` : `${compact(perSecond)}/s`;
}

// percent(0.05) is "5.0%". NaN, as from 0 failures in 0 calls, is "0%".
export function percent(share) {
  if (share > 0 && share < 0.001) return "<0.1%";
  if (share > 0.99 && share < 1) return ">99%";
  const decimals = share > 0 && share < 0.1 ? 1 : 0;
  return `${(100 * (share || 0)).toFixed(decimals)}%`;
}

export function duration(seconds) {
  // These limits are just below a power of ten, so that rounding never gives "1000 ms".
  if (seconds < 0.9995e-3) return `${Math.round(seconds * 1e6)} µs`;
  if (seconds < 0.00995) return `${(seconds * 1e3).toFixed(1)} ms`;
  if (seconds < 0.9995) return `${(seconds * 1e3).toFixed(0)} ms`;
  if (seconds < MINUTE_S) return `${seconds.toFixed(1)} s`;
  const minutes = Math.floor((seconds % HOUR_S) / MINUTE_S);
  if (seconds < HOUR_S) return `${minutes}m ${Math.floor(seconds % MINUTE_S)}s`;
  const hours = Math.floor((seconds % DAY_S) / HOUR_S);
  if (seconds < DAY_S) return `${hours}h ${minutes}m`;
  return `${Math.floor(seconds / DAY_S)}d ${hours}h`;
}

// Returns the local time, such as "09:41:07".
export function timeOfDay(timestamp) {
  const date = new Date(timestamp * 1e3);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map(twoDigits).join(":");
}

// Returns the local date and time, such as "2026-03-01 09:41:07".
export function dateTime(timestamp) {
  if (isAfterYear9999(timestamp)) return "after the year 9999";
  const date = new Date(timestamp * 1e3);
  const day = [date.getFullYear(), date.getMonth() + 1, date.getDate()].map(twoDigits).join("-");
  return `${day} ${timeOfDay(timestamp)}`;
}

export function dateTimeToMinute(timestamp) {
  return dateTime(timestamp).slice(0, -":00".length);
}

export function isAfterYear9999(timestamp) {
  return timestamp >= Date.UTC(10_000, 0) / 1e3;
}

function twoDigits(number) {
  return String(number).padStart(2, "0");
}

export function plural(number, one, many = `${one}s`) {
  return `${count(number)} ${number === 1 ? one : many}`;
}

// Joins the first few names, and counts the others.
export function shortList(names) {
  const shown = names.slice(0, 5).join(", ");
  return names.length > 5 ? `${shown} and ${count(names.length - 5)} more` : shown;
}

export function shortened(text, lengthMax) {
  return text.length > lengthMax ? `${text.slice(0, lengthMax)}…` : text;
}

// Removes the escape sequences that color a line of a log in a terminal.
export function uncolored(text) {
  return text.replace(/\x1b\[[\d;]*[A-Za-z]/g, "");
}

// Escapes control characters, which are invisible or reorder the text around them.
export function escapeControls(text) {
  const escape = (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return text.replace(/[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, escape);
}

// Like `escapeControls`, for text whose line breaks stay.
export function escapeControlsInLines(text) {
  return text.split("\n").map(escapeControls).join("\n");
}

// Returns the exception's line of a Python traceback, or the last line of any other text.
export function errorIn(text) {
  const groupMargin = /^ +\| /; // Python prints this before the lines of an exception group.
  const lines = text
    .trimEnd()
    .split("\n")
    .map((line) => line.replace(groupMargin, ""));
  const lastFrame = lines.findLastIndex((line) => line.startsWith('  File "'));
  if (lastFrame < 0) return lines.at(-1);
  // Notes may follow the exception, so it is the first line after the frames, and not the last.
  return lines.slice(lastFrame).find((line) => /^\S/.test(line)) ?? lines.at(-1);
}

// Returns "FILE:LINE in FUNCTION", without the directory that Python and its packages are in.
export function frameLocation(frame) {
  const file = frame.file.replace(/^.*\/(site-packages|lib\/python3\.\d+)\//, "");
  return `${file}:${frame.line} in ${frame.function}`;
}
