// Numbers and times as people read them. `Intl` would hold up the first paint.

export function count(number) {
  return String(number).replace(/\B(?=(\d{3})+$)/g, ",");
}

export function compact(number) {
  if (number < 1e4) return count(Math.round(number));
  const [unit, name] = number < 1e6 ? [1e3, "K"] : [1e6, "M"];
  return `${(number / unit).toFixed(number < 100 * unit ? 1 : 0)}${name}`;
}

export function bytes(number) {
  const [unit, name] = number < 1e9 ? [1e6, "MB"] : [1e9, "GB"];
  return `${(number / unit).toFixed(number < 10 * unit ? 1 : 0)} ${name}`;
}

export function rate(perSecond) {
  if (!perSecond) return "0/s";
  if (perSecond < 0.05) return "<0.1/s";
  return perSecond < 10 ? `${perSecond.toFixed(1)}/s` : `${compact(perSecond)}/s`;
}

export function duration(seconds) {
  if (seconds < 0.9995e-3) return `${Math.round(seconds * 1e6)} µs`;
  if (seconds < 0.9995) return `${(seconds * 1e3).toFixed(seconds < 0.00995 ? 1 : 0)} ms`;
  if (seconds < 60) return `${seconds.toFixed(1)} s`;
  if (seconds < 3_600) return `${Math.floor(seconds / 60)}m ${Math.floor(seconds % 60)}s`;
  if (seconds < 86_400)
    return `${Math.floor(seconds / 3_600)}h ${Math.floor((seconds % 3_600) / 60)}m`;
  return `${Math.floor(seconds / 86_400)}d ${Math.floor((seconds % 86_400) / 3_600)}h`;
}

// A time of day, from seconds since 1970.
export function clock(seconds) {
  const date = new Date(seconds * 1e3);
  const parts = [date.getHours(), date.getMinutes(), date.getSeconds()];
  return parts.map((part) => String(part).padStart(2, "0")).join(":");
}

export function plural(number, one, many = `${one}s`) {
  return `${count(number)} ${number === 1 ? one : many}`;
}

// A line of a log, without the escape sequences that color it in a terminal.
export function uncolored(text) {
  return text.replace(/\x1b\[[\d;]*[A-Za-z]/g, "");
}

// Text with escapes for control characters, which are invisible or reorder the text around them.
export function visible(text) {
  const escape = (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return text.replace(/[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, escape);
}

// The last line of a text. Of a traceback it is that of the exception, which notes may follow.
export function errorIn(text) {
  const lines = text.trimEnd().split("\n").map((line) => line.replace(/^ +\| /, "")); // in a group
  const frame = lines.findLastIndex((line) => line.startsWith('  File "'));
  return (frame >= 0 && lines.slice(frame).find((line) => /^\S/.test(line))) || lines.at(-1);
}

// The file of a stack, without the folder that Python and its packages are in.
export function place(file) {
  return file.replace(/^.*\/(site-packages|lib\/python3\.\d+)\//, "");
}
