// The chart of a disk: usage stacked by owner or kind, thresholds and events. The SVG stretches to
// any width; labels are HTML and keep their size.

const symbols = {evicted: '✕', deleted: '▼', started: '●'};

// runs divides the points of a chart at its gaps.
function runs(chart) {
  const out = [];
  chart.times.forEach((_, i) => {
    if (i === 0 || chart.gaps?.includes(i)) out.push([]);
    out.at(-1).push(i);
  });
  return out;
}

// drawChart draws a disk's chart. place.moment is the chosen time, and outlasts the elements.
function drawChart(panel, disk, unit, by, place) {
  const chart = disk.chart, times = chart.times;
  if (!times) return html('p', {class: 'faint'}, 'Nothing is recorded for this period.');
  const used = chart.used[unit], free = chart.available[unit], series = chart[by] ?? [];
  const top = Math.max(disk.capacity[unit], ...used, 1);
  const colour = palette(series.map(s => s.name));
  const x = at => (at - panel.from) / (panel.until - panel.from);
  // line overhangs a little, so that a single point is visible.
  const line = (run, value) => [[run[0], -2], ...run.map(i => [i, 0]), [run.at(-1), 2]]
    .map(([i, dx]) => `${1000 * x(times[i]) + dx},${1000 - 1000 * value(i) / top}`);
  const area = (name, low, high) => runs(chart).map(run => svg('polygon', {
    class: name, points: [...line(run, i => high[i]), ...line(run, i => low[i]).reverse()].join(' '),
  }));

  let low = times.map(() => 0);
  const rest = used.map((n, i) => Math.max(0, n - sum(series.map(s => Math.max(s[unit][i], 0)))));
  const layers = [...series, {name: 'others, or not measured', [unit]: rest}];
  const areas = [...layers].reverse().map(s => {
    const below = low; // owners are measured later than the disk, and may add up to more
    low = low.map((n, i) => Math.min(used[i], n + Math.max(s[unit][i], 0)));
    return area(colour(s.name), below, low);
  });
  const thresholds = (chart.thresholds ?? []).map(t => runs(chart)
    .map(run => run.filter(i => t[unit][i] > 0)).filter(run => run.length)
    .map(run => svg('polyline', {
      class: thresholdClass(t.name), points: line(run, i => used[i] + free[i] - t[unit][i]).join(' '),
    })));

  const cursor = html('i', {class: 'cursor'}), legend = html('div', {class: 'legend'});
  const last = times.length - 1;
  const nearest = at => times.reduce(
    (best, t, i) => Math.abs(t - at) < Math.abs(times[best] - at) ? i : best, 0);
  const chosen = () => nearest(place.moment ?? Date.parse(disk.at));
  const show = () => {
    const i = chosen(), text = `${clock(panel, times[i])}: ${figure(free[i], unit)} free`;
    cursor.style.left = percent(x(times[i]));
    plot.setAttribute('aria-valuenow', i);
    plot.setAttribute('aria-valuetext', text);
    fill(legend, {}, [html('p', {}, text), html('ul', {}, layers.map(s => html('li', {},
      html('i', {class: 'swatch ' + colour(s.name)}), html('span', {}, s.name),
      html('b', {}, s[unit][i] < 0 ? '–' : figure(s[unit][i], unit)))))]);
  };
  const choose = at => { place.moment = at; show(); };
  const point = e => {
    const box = plot.getBoundingClientRect();
    choose(panel.from + (e.clientX - box.left) / box.width * (panel.until - panel.from));
  };
  const plot = html('div', {
    class: 'plot', role: 'slider', tabindex: 0, id: place.id + '-plot', 'aria-valuemin': 0,
    'aria-valuemax': last, 'aria-label': `Moment in the history of ${disk.name}`,
    pointerdown: point, pointermove: point,
    pointerleave: e => e.pointerType === 'mouse' && choose(undefined),
    keydown: e => {
      const i = {ArrowLeft: chosen() - 1, ArrowRight: chosen() + 1, Home: 0, End: last}[e.key];
      if (i === undefined) return;
      e.preventDefault();
      choose(i >= last ? Number.MAX_SAFE_INTEGER : times[Math.max(i, 0)]);
    },
  },
  svg('svg', {viewBox: '0 0 1000 1000', preserveAspectRatio: 'none'}, areas, thresholds),
  [1, 0.5].map(s => html('span', {class: 'level', style: {top: percent(1 - s)}},
    html('span', {}, figure(top * s, unit)))),
  (panel.events ?? []).map(e => html('span', {
    class: 'mark ' + e.kind, style: {left: percent(x(e.at))},
    title: `${clock(panel, e.at)} ${e.kind}: ${e.text}`,
  }, symbols[e.kind])), cursor);
  show();
  const ticks = [0, 0.5, 1].map(s => panel.from + s * (panel.until - panel.from));
  return [plot, html('div', {class: 'axis'}, ticks.map(t => html('span', {}, clock(panel, t, true)))),
    legend];
}

const thresholdClass = by => 'threshold ' + (by === 'cleave' ? 'cleave' : 'kubelet');
