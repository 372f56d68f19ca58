// The treemap of a disk, and the same tiles as a list for small ones and for the keyboard.

const mostTiles = 24, listedTiles = 6;

// withKeys reads both forms of report.Tile.
const withKeys = t => Array.isArray(t) ? {n: t[0], b: t[1], i: t[2], f: t[3]} : t;

// inside returns the tiles in a tile, the largest first. The smallest share one, which opens too.
function inside(tile, key) {
  let tiles = (tile.c ?? []).map(withKeys).filter(t => t[key] > 0).sort((a, b) => b[key] - a[key]);
  const rest = tile[key] - sum(tiles.map(t => t[key]));
  if (tiles.length > mostTiles) {
    const c = tiles.slice(mostTiles - 1);
    const more = {n: `${c.length} smaller`, more: true, c, [key]: sum(c.map(t => t[key]))};
    tiles = [...tiles.slice(0, mostTiles - 1), more];
  }
  if (rest > tile[key] / 200) tiles.push({n: tile.r ?? 'the rest', rest: true, [key]: rest});
  return tiles.sort((a, b) => b[key] - a[key]);
}

// step identifies a tile among its neighbours while the figures change.
const step = tile => tile.more ? null : tile.n;

// divide cuts a box across its longer side, into two groups of about the same weight, and so on.
function divide(weights, [x, y, w, h], aspect) {
  if (weights.length < 2) return [[x, y, w, h]];
  const total = sum(weights);
  let n = 1, first = weights[0];
  while (n < weights.length - 1 && first + weights[n] / 2 < total / 2) first += weights[n++];
  const s = first / total;
  const [a, b] = w * aspect > h ?
    [[x, y, w * s, h], [x + w * s, y, w * (1 - s), h]] :
    [[x, y, w, h * s], [x, y + h * s, w, h * (1 - s)]];
  return [...divide(weights.slice(0, n), a, aspect), ...divide(weights.slice(n), b, aspect)];
}

// drawTreemap draws the tile at place.path. search returns the folders of the tile at a path of
// names, and is missing in a file; redraw moves the focus to the element of an ID.
function drawTreemap(disk, unit, place, search, redraw) {
  const key = unit[0], opens = t => t.c?.length || t.f && search;
  const trail = [{n: disk.name, [key]: disk.used[unit], c: disk.tiles, r: 'others, or not measured'}];
  for (const name of place.path) {
    let tile = inside(trail.at(-1), key).find(t => opens(t) && step(t) === name) ??
      trail.at(-1).c?.map(withKeys).find(t => opens(t) && t.n === name);
    if (!tile) break; // it is gone
    if (tile.f && search) {
      const names = [...trail.slice(1), tile].filter(t => !t.more).map(t => t.n);
      tile = {...tile, ...withKeys(search(names)), n: tile.n, f: true};
    }
    trail.push(tile);
  }
  if (!trail.some(t => t.f)) place.found = undefined; // the next visit searches again
  const here = trail.at(-1), path = trail.slice(1).map(step);
  const go = to => { place.path = to; place.all = false; redraw(place.id + '-here'); };
  const tiles = here.waiting ? [] : inside(here, key);
  const boxes = divide(tiles.map(t => t[key]), [0, 0, 1, 1], innerWidth < 600 ? 1 : 2);
  const ownerColour = palette((disk.chart.owners ?? []).map(s => s.name));
  const owner = trail.slice(1).find(t => !t.more);
  const colour = t => t.more || t.rest ? 'rest' : ownerColour((owner ?? t).n);
  const size = t => (t.l ? '≥ ' : '') + figure(t[key], unit);
  const label = t => [html('span', {}, t.n), html('b', {}, size(t))];
  const enter = t => () => opens(t) && go([...path, step(t)]);

  return html('div', {
    class: 'treemap', keydown: e => e.key === 'Escape' && go(path.slice(0, -1)),
  },
  html('nav', {'aria-label': 'Path in ' + disk.name}, trail.map((t, i) => t === here ?
    html('b', {id: place.id + '-here', tabindex: -1}, `${t.n} ${size(t)}`) :
    [html('button', {id: `${place.id}-up-${i}`, click: () => go(path.slice(0, i))}, t.n), ' › '])),
  html('div', {class: 'tiles', 'aria-hidden': true}, tiles.map((t, i) => {
    const [left, top, width, height] = boxes[i].map(percent);
    return html('div', {
      class: `tile ${colour(t)} ${opens(t) ? 'opens' : ''}`, style: {left, top, width, height},
      title: `${t.n} ${size(t)}`, click: enter(t),
    }, label(t));
  })),
  here.note && html('p', {class: 'faint', role: 'status'}, here.note),
  html('ul', {}, tiles.slice(0, place.all ? undefined : listedTiles).map(t => html('li', {},
    html(opens(t) ? 'button' : 'div', {class: 'row', id: `${place.id}-in-${step(t)}`, click: enter(t)},
      html('i', {class: 'swatch ' + colour(t)}), label(t))))),
  tiles.length > listedTiles && html('button', {
    id: place.id + '-all', click: () => { place.all = !place.all; redraw(); },
  }, place.all ? 'List fewer' : `List all ${tiles.length}`));
}
