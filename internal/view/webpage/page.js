// The page: draws report.Page, and asks the server for new data if there is one.

let data = JSON.parse(document.getElementById('data').textContent);

const contents = {
  nodefs: 'volumes', imagefs: 'images', containerfs: 'writable layers', logs: 'logs',
  content: 'image content',
};
const listedEvents = 10;

const belowLine = {cleave: 'cleave reclaims', minimum: 'it counts as short'};

const isShort = (disk, unit) => unit === 'bytes' ? disk.shortBytes : disk.shortInodes;
const anyShort = unit => data.panels.some(p => p.disks?.some(d => isShort(d, unit)));

// choices and places are what the reader has chosen: for the page, and for each disk and panel.
const choices = {
  unit: anyShort('inodes') && !anyShort('bytes') ? 'inodes' : 'bytes', by: 'owners', since: '24h',
};
const places = new Map();
function placeOf(id) {
  if (!places.has(id)) places.set(id, {id, path: []});
  return places.get(id);
}

async function ask(path, query) {
  const token = new URLSearchParams(location.search).get('token');
  const answer = await fetch(`${path}?${new URLSearchParams(token ? {...query, token} : query)}`,
    {signal: AbortSignal.timeout(45e3)});
  if (!answer.ok) throw new Error((await answer.text()).trim());
  return answer.json();
}

// searcher returns what is known of the folders of a tile, and asks for them once.
const searcher = (disk, unit, place) => ([holder, part = '']) => {
  const query = {device: disk.device, holder, part, unit}, key = JSON.stringify(query);
  if (place.found?.key !== key) {
    const found = place.found = {key, tile: {waiting: true, note: 'Searching the folders…'}};
    ask('folders', query).catch(e => ({waiting: true, note: e.message}))
      .then(tile => { found.tile = tile; draw(); });
  }
  return place.found.tile;
};

function drawChoice(name, label, options, then) {
  return html('div', {class: 'choice', role: 'group', 'aria-label': label},
    Object.entries(options).map(([value, text]) => html('button', {
      id: `${name}-${value}`, 'aria-pressed': choices[name] === value,
      click: () => { choices[name] = value; draw(); then?.(); },
    }, text)));
}

// unitOf is the chosen unit, unless the disk does not limit inodes.
const unitOf = disk => disk.capacity.inodes ? choices.unit : 'bytes';

// drawDisk is a disk in the picture of the layout: what is on it, and how full it is.
function drawDisk(panel, disk) {
  const unit = unitOf(disk), total = disk.capacity[unit], free = disk.available[unit];
  const thresholds = (disk.thresholds ?? []).filter(t => t[unit] > 0);
  const short = isShort(disk, 'bytes') ? 'space' : isShort(disk, 'inodes') && 'inodes';
  return html('div', {class: 'disk' + (short ? ' short' : '') + (disk.folded ? ' minor' : '')},
    html('ul', {class: 'roles'}, (disk.roles ?? []).map(r => html('li', {title: r}, contents[r] ?? r))),
    html('div', {class: 'card'},
      html('p', {}, html('b', {}, disk.name), ' ', html('span', {class: 'faint'}, disk.mountpoint),
        short && html('b', {class: 'badge'}, 'short of ' + short)),
      html('div', {class: 'bar'}, html('div', {style: {width: percent(1 - free / total)}}),
        thresholds.map(t => html('i', {
          class: thresholdClass(t.by), style: {left: percent(1 - t[unit] / total)},
        }))),
      html('p', {class: 'keys'},
        html('span', {class: 'free'}, `${figure(free, unit)} free of ${figure(total, unit)}`,
          disk.fullest && ` at its fullest, ${clock(panel, Date.parse(disk.at))}`),
        thresholds.map(t => html('span', {}, html('i', {class: thresholdClass(t.by)}),
          `${belowLine[t.by] ?? t.by + ' evicts'} below ${figure(t[unit], unit)}`)))));
}

function drawDetails(panel, disk, place) {
  const unit = unitOf(disk), items = list => list.map(text => html('li', {}, text));
  const search = data.refreshSeconds && searcher(disk, unit, place);
  if (disk.folded && !place.unfolded && !place.path.length) {
    return html('section', {class: 'card folded', id: place.id}, html('button', {
      id: place.id + '-unfold', click: () => { place.unfolded = true; draw(place.id + '-here'); },
    }, `Show ${disk.name} over time, and who uses it`));
  }
  return html('section', {class: 'card details', id: place.id},
    html('div', {}, html('h3', {}, `${disk.name} over time`),
      drawChart(panel, disk, unit, choices.by, place)),
    html('div', {}, html('h3', {}, disk.fullest ? 'Who used it at its fullest' : 'Who uses it'),
      drawTreemap(disk, unit, place, search, draw)),
    disk.next && html('div', {class: 'next'}, html('h3', {}, 'What goes next when it is short'),
      html('ul', {}, items(disk.next))),
    disk.ranking && html('div', {}, html('h3', {}, 'Pods in the order of eviction'),
      html('ol', {}, items(disk.ranking))));
}

function drawEvents(panel, place) {
  const events = panel.events ?? [];
  return html('section', {class: 'card events'}, html('h3', {}, 'Evictions, deletions and starts'),
    panel.incomplete && html('p', {class: 'warning'}, `This list may be incomplete: ${panel.incomplete}`),
    !events.length && html('p', {class: 'faint'}, 'None is recorded for this period.'),
    html('ul', {}, events.slice(0, place.all ? undefined : listedEvents).map(e => html('li', {},
      html('span', {class: 'faint'}, clock(panel, e.at)), ' ',
      html('b', {class: e.kind}, `${symbols[e.kind]} ${e.kind}`), ' ', e.text))),
    events.length > listedEvents && html('button', {
      id: place.id + '-all', click: () => { place.all = !place.all; draw(); },
    }, place.all ? 'List fewer' : `List all ${events.length}`),
    panel.omittedEvents && html('p', {class: 'faint'}, `${panel.omittedEvents} older ones are left out.`));
}

function drawPanel(panel, i) {
  const disks = panel.disks ?? [];
  return html('article', {},
    html('div', {}, panel.title && html('h2', {}, panel.title),
      panel.problems?.map(text => html('p', {class: 'problem'}, text)),
      panel.summary && html('dl', {class: 'card'}, panel.summary.map(l => [
        l.label && html('dt', {class: l.severity ?? ''}, l.label),
        html('dd', {class: l.severity ?? ''}, l.text.split(/ {2,}/).map(text => [html('span', {}, text), ' ']))]))),
    html('div', {}, disks.length && html('h2', {}, 'Disks ', html('small', {class: 'faint'}, panel.layout)),
      html('div', {class: 'disks'}, disks.map(d => drawDisk(panel, d)))),
    html('div', {}, disks.map(d => drawDetails(panel, d, placeOf(`p${i}-${d.id}`))),
      drawEvents(panel, placeOf(`p${i}`))));
}

// draw replaces the page, and keeps the focus unless it is given the ID of another element.
function draw(focus = document.activeElement?.id) {
  document.title = printable('cleave: ' + data.title);
  const first = data.panels[0], live = data.refreshSeconds;
  const kinds = data.panels.some(p => p.disks?.some(d => d.chart.kinds));
  fill(document.querySelector('main'), {}, [
    html('header', {},
      html('h1', {}, document.title, ' ', !first.elapsed &&
        html('small', {class: 'faint'}, clock(first, first.until))),
      drawChoice('unit', 'Unit', {bytes: 'Space', inodes: 'Inodes'}),
      kinds && drawChoice('by', 'Charts by', {owners: 'Owners', kinds: 'Kinds'}),
      live && drawChoice('since', 'Period', {'1h': '1 h', '6h': '6 h', '24h': '24 h', '168h': '7 d'}, refresh)),
    html('div', {class: 'panels'}, data.panels.map(drawPanel))]);
  if (focus) document.getElementById(focus)?.focus({preventScroll: true});
}

async function refresh() {
  const since = choices.since, alert = document.getElementById('alert');
  try {
    const fresh = await ask('data', {since});
    if (since !== choices.since) return;
    data = fresh;
    fill(alert, {}, []);
    // New elements would lose a click that has begun, or text that is being copied.
    if (!document.querySelector('main:active') && getSelection().isCollapsed) draw();
  } catch (e) {
    fill(alert, {}, [`These figures are old: ${e.message}. Check that the command which serves this page still runs.`]);
  }
}

async function follow() {
  for (;;) {
    await new Promise(resolve => setTimeout(resolve, 1000 * data.refreshSeconds));
    if (!document.hidden) await refresh();
  }
}

draw();
if (data.refreshSeconds) follow();
