// Elements and figures. Names reach the document only through fill, as text nodes and attribute
// values, so none is read as markup.

// printable escapes the characters that hide or reorder others.
function printable(text) {
  return String(text).replace(/[\p{Cc}\p{Cf}]/gu,
    c => '\\u' + c.codePointAt(0).toString(16).padStart(4, '0'));
}

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name === 'style') Object.assign(element.style, value);
    else if (typeof value === 'function') element.addEventListener(name, value);
    else element.setAttribute(name, printable(value));
  }
  const present = children.flat(Infinity).filter(Boolean);
  element.replaceChildren(...present.map(c => c instanceof Node ? c : printable(c)));
  return element;
}

const html = (tag, attributes, ...children) =>
  fill(document.createElement(tag), attributes, children);
const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

const percent = share => 100 * Math.min(Math.max(share || 0, 0), 1) + '%';
const sum = numbers => numbers.reduce((a, b) => a + b, 0);

// figure formats an amount as `cleave status` does. unit is 'bytes' or 'inodes'.
function figure(n, unit) {
  if (unit === 'inodes') return `${Math.round(n)} inodes`;
  let power = 0;
  for (; n >= 1024 && power < 5; power++) n /= 1024;
  return power ? n.toFixed(1) + ' KMGTP'[power] + 'i' : String(Math.round(n));
}

// clock formats a moment of a panel: in UTC as `cleave timeline` does, or as elapsed time.
function clock(panel, at, brief) {
  const hours = (panel.until - panel.from) / 3600e3;
  if (panel.elapsed) {
    const s = Math.max(0, Math.round((at - panel.from) / 1000));
    return [[Math.floor(s / 3600), 'h'], [Math.floor(s / 60) % 60, 'm'], [s % 60, 's']]
      .filter(([n]) => n).flat().join('') || '0s';
  }
  const text = new Date(at).toISOString().replace('T', ' ');
  if (!brief) return text.slice(0, 19) + ' UTC';
  return hours > 25 ? text.slice(5, 16) : text.slice(11, hours < 0.25 ? 19 : 16);
}

// palette gives names their colour classes. A name keeps its colour while the page is open, unless
// another in the same list has it.
const colours = new Map();
function palette(names) {
  const out = new Map(), free = new Set([0, 1, 2, 3, 4, 5, 6, 7].map(i => 'c' + i));
  for (const name of names) if (free.delete(colours.get(name))) out.set(name, colours.get(name));
  for (const name of names.filter(name => !out.has(name))) {
    const taken = [...colours.values()];
    const colour = [...free].find(c => !taken.includes(c)) ?? [...free][0];
    free.delete(colour);
    out.set(name, colour);
    if (!colours.has(name)) colours.set(name, colour);
  }
  return name => out.get(name) ?? 'rest';
}
