// With #selftest=1 the page tries itself, and writes its verdict where --dump-dom finds it.

async function selftest(page, opened) {
  const { view, model } = page, lines = [];
  const check = (holds, what) => lines.push(`${holds ? 'ok' : 'FAILED'} ${what}`);
  const press = (key) => document.dispatchEvent(new KeyboardEvent('keydown', { key, bubbles: true }));
  const wide = () => view.to - view.from;

  check(model.events.every((e, i) => e.n === i + 1), 'no line is missing');
  const written = new URLSearchParams(location.hash.slice(1)).get('written');
  if (written) check(letters([model.header, ...model.events]) === Number(written), 'every line is as it was written');
  check(model.events.every((e) => !e.c || e.c < e.n), 'every cause is before its event');
  check(model.events[model.events.length - 1].hash === model.header.hash, 'the hash of the end is that of the header');
  const isKnown = (member, r) => ['down', 'running'].includes(r.role) || member.events.some((e) => e.k === 'role' && e.t === r.from);
  check([...model.members.values()].every((member) => member.roles.every((r) => isKnown(member, r))), 'every role was reported');
  // A run that was over at once has nothing to zoom into.
  const instant = model.end < 20000;
  press('0'); check(wide() >= model.end, '0 shows the whole run');
  const all = wide(); press('w'); check(wide() < all || instant, 'w zooms in');
  const from = view.from; press('d'); check(view.from > from || instant, 'd pans');
  press('Escape'); check(view.selected === null, 'Escape selects nothing');
  press('j'); check(view.selected !== null, 'j selects');
  const first = view.selected; press('j'); press('k'); check(view.selected === first, 'j and k are opposites');
  press('['); press(']'); check(view.selected !== null, '] selects a turn of events');
  const caused = model.events.find((e) => e.c); page.select(caused, true); press('c');
  check(view.selected?.n === caused.c, 'c goes to the cause');
  press('?'); check(!document.getElementById('help').hidden, '? shows the keys'); press('Escape');
  const theme = document.documentElement.dataset.theme; press('t');
  check(document.documentElement.dataset.theme !== theme, 't changes the theme');
  view.paint(); check(drawn(view), 'something is drawn in the other theme'); press('t');
  page.search('kind:request'); check(page.rows.length === page.model.events.filter((e) => e.k === 'ask' || isFailure(e)).length, 'kind: takes displayed names');
  const isRole = (e) => e.k === 'role' || isFailure(e);
  page.search('kind:role'); check(page.rows.every(isRole) && page.rows.length === model.events.filter(isRole).length, 'kind: filters');
  const ids = [...model.leases.keys()].slice(0, 2), count = (query) => { page.search(query); return page.rows.length; };
  check(count(ids.map((id) => `lease:${id}`).join(' ')) === count(ids.length ? `lease:${ids}` : ''), 'two filters for leases add up');
  page.search(''); check(page.rows.length > 0, 'without a filter there are rows');
  check(model.header.misses?.every((miss) => page.rows.some((e) => isFailure(e) && words(e).includes(miss.expected))) ?? true, 'each miss says what was expected');
  check(model.events.every((e) => (kindOf(e) === 'defer') === Boolean(e.deferred)), 'a deferred commit is named as in the trace');
  check(document.getElementById('verdict').classList.contains('bad') === model.header.findings.length > 0, 'only a finding makes the verdict red');
  const ofLease = page.rows.findLast((e) => e.k !== 'expect' && leasesBehind(model, e).length);
  if (ofLease) {
    const id = String(leasesBehind(model, ofLease)[0]);
    page.select(ofLease);
    check([...'ppppnn'].every((key) => { press(key); return leasesBehind(model, view.selected).map(String).includes(id); }), 'n and p stay with a lease');
  }
  const picker = document.getElementById('lease'), scroll = document.getElementById('scroll');
  if (picker.length) {
    const laneOfPicked = () => view.lanes.find((lane) => lane.lease?.id === picker.value), toggle = () => document.getElementById('lane').click();
    picker.selectedIndex = picker.length - 1; picker.dispatchEvent(new Event('change'));
    if (laneOfPicked()) toggle();
    check(picker.selectedIndex === picker.length - 1 && !laneOfPicked(), 'the picker keeps its choice, and hides a lane');
    toggle();
    check(laneOfPicked()?.y < scroll.scrollTop + scroll.clientHeight, 'a lane that is added is in sight');
  }
  const list = document.getElementById('list'), start = location.hash;
  press('Escape'); list.scrollTop = list.scrollHeight;
  const shared = page.link(), top = list.scrollTop;
  list.scrollTop = 0; history.replaceState(null, '', shared); dispatchEvent(new Event('hashchange')); await null;
  check(Math.abs(list.scrollTop - top) <= ROW, 'a link opens the list where it was');
  history.replaceState(null, '', start);
  const { hash } = location;
  history.replaceState(null, '', '#q=kind:role&messages=1&inside=1&theme=dark'); dispatchEvent(new Event('hashchange'));
  check(page.query === 'kind:role' && view.showMessages && page.inside && document.documentElement.dataset.theme === 'dark', 'another link shows something else');
  history.replaceState(null, '', hash); dispatchEvent(new Event('hashchange'));
  check(page.query === '' && !view.showMessages, 'and the first one all as it was');
  page.show(0, model.end); view.paint(); check(drawn(view), 'something is drawn');
  check(Object.values(view.canvases).every((of) => of.clientWidth === view.width), 'the ruler and the lanes have one scale');
  check(view.lanes.every((lane) => lane.height > 0), 'every lane has a height');
  check(document.querySelectorAll('#stops button').length === view.lanes.length, 'Tab stops at every lane');
  const lane = view.lanes.find((of) => of.kind === 'member' && of.events.length), e = lane.events[0];
  check(view.hit(view.x(e.t), view.place(e)) !== null, 'a point of a lane is an event');
  if (page.violation) {
    press('v');
    const stories = document.querySelectorAll('#story .step').length;
    check(stories > 1, `the story has ${stories} steps`);
    const { evidence } = model.header;
    if (evidence) {
      press('x');
      const told = document.getElementById('story').textContent;
      const rows = evidence.rows.filter((row) => row.n !== page.violation.n);
      check([...rows.map((row) => row.text), ...evidence.notes].every((text) => told.includes(text)), 'the story has all of the evidence');
      press('x');
    }
    check(page.failingEvent().t <= failedAt(model, page.violation), 'the page opens at the failure');
    check(page.story.every((of) => !briefly(of).includes('operation')), 'the marks of clients are named');
    check(page.story.some((of) => view.x(of.t) >= GUTTER && view.x(of.t) <= view.width), 'v shows some of the story');
  }
  const before = wide();
  touch('pointerdown', 1, 300); touch('pointerdown', 2, 400); touch('pointermove', 2, 500);
  check(Math.abs(wide() / before - 0.5) < 0.01 || instant, 'two fingers that part zoom in');
  touch('pointerup', 2, 500); const left = view.from; touch('pointermove', 1, 200); touch('pointerup', 1, 200);
  check(view.from > left || instant, 'one finger pans');
  const step = document.querySelector('#story .step[tabindex]');
  if (step) {
    press('Escape'); step.dispatchEvent(new KeyboardEvent('keydown', { key: 'Enter', bubbles: true }));
    check(view.selected !== null, 'Enter takes a step of the story');
  }
  const wheel = (ctrlKey) => !view.canvases.lanes.dispatchEvent(new WheelEvent('wheel', { deltaY: -100, ctrlKey, bubbles: true, cancelable: true }));
  check(!wheel(false) && wheel(true), 'the wheel scrolls, and with Ctrl it zooms');
  const controls = [...document.querySelectorAll('body *')].filter((of) => of.onclick && !of.classList.contains('row'));
  check(controls.every((of) => of.tabIndex >= 0), 'Tab reaches each control');
  check(document.documentElement.scrollWidth <= innerWidth, 'the page fits the window');
  const truth = document.getElementById('truth');
  if (truth) for (const [what, wrong] of Object.entries(compare(page, JSON.parse(truth.textContent)))) check(!wrong.length, `${what} are true${wrong.slice(0, 3).map((of) => `; ${of}`).join('')}`);
  page.toViolation(); page.help();
  const pale = contrasts(page).filter(([, ratio]) => ratio < 4.5);
  page.help();
  check(!pale.length, `text has a contrast of 4.5${pale.map(([words, ratio, on]) => `; ${ratio.toFixed(1)}: ${words} on ${on}`).slice(0, 8).join('')}`);
  // Of use only where the browser's time is real: without a budget of virtual time.
  page.toViolation();
  const frames = [];
  for (let i = 0; i < 21; i++) { page.pan(i % 2 ? -0.02 : 0.02); const began = performance.now(); view.paint(); frames.push(performance.now() - began); }
  frames.sort((a, b) => a - b);
  lines.push(`${model.events.length} events, ${innerWidth}×${innerHeight}: opened in ${opened.toFixed(0)} ms, a frame takes ${frames[10].toFixed(1)} ms in the median, ${frames[20].toFixed(1)} ms at most`);
  const verdict = document.createElement('pre');
  verdict.id = 'selftest';
  verdict.textContent = `${lines.join('\n')}\n${lines.some((line) => line.startsWith('FAILED')) ? 'SELFTEST FAILED' : 'SELFTEST PASSED'}`;
  document.body.append(verdict);
  // For who waits for it in real time.
  console.log(verdict.textContent);
}

// How the page differs from what the simulator knew during the run, which a test has added to it.
function compare(page, { samples, faults, tickets, responses, lines }) {
  const { model, view } = page;
  const wrong = { roles: [], 'existing leases': [], 'times left': [], TTLs: [], faults: [], holders: [], counts: [], 'zoomed counts': [], filters: [] };
  for (const { t, m, ppm, primary, leases, ttls, applied } of samples) {
    const where = `member ${m} at ${seconds(t)}`;
    const role = model.members.get(m).roles.findLast((r) => r.from <= t)?.role;
    if ((role === 'primary') !== primary) wrong.roles.push(`${where} is drawn as ${role}`);
    for (const id of new Set([...model.leases.keys(), ...Object.keys(leases)])) {
      if (!hasEventsOf(model, id)) continue;
      const point = model.leases.get(id)?.due.get(m)?.findLast((p) => p.t <= t);
      if (Boolean(point?.there) !== id in leases) wrong['existing leases'].push(`lease ${id} of ${where}`);
      const rate = 1 + ppm / 1e6;
      const drawn = point?.at == null ? null : Math.max(0, point.at - t) * rate;
      // The page has no time for a deadline that the clock never reaches.
      const left = rate > 0 && leases[id] / rate < 1e19 ? leases[id] : drawn;
      const isSame = left == null ? drawn == null : drawn != null && Math.abs(drawn - left) < 1e6;
      if (id in leases && !isSame) wrong['times left'].push(`lease ${id} of ${where}: ${drawn} ns, not ${left}`);
      const isLatest = primary && !samples.some((other) => other.t <= t && other.applied > applied);
      if (id in leases && isLatest && !ttlsDuring(model.leases.get(id), t - 1, t).includes(ttls[id] * 1e6)) wrong.TTLs.push(`lease ${id} of ${where}`);
    }
  }
  const bars = [], labels = [];
  view.bar = (b, y) => bars.push({ ...b, y });
  view.label = (words) => labels.push(words);
  page.show(0, model.end); view.paint();
  delete view.bar; delete view.label;
  const isDrawn = ([what, from, to]) => bars.some((b) => b.what === what && b.from === from && b.last === (to ?? model.end));
  const isCovered = (b) => bars.some((other) => other !== b && Math.abs(other.y - b.y) < BAR_ROW && other.from < b.last && b.from < other.last);
  wrong.faults = [...faults.filter((of) => !isDrawn(of)), ...bars.filter(isCovered).map((b) => `${b.what} is covered`)];
  // A client holds a lock with the token of its ticket in that lock's queue.
  const hasTicket = (lock, token) => tickets.some((ticket) => ticket[0] === lock && ticket[1] === token);
  for (const { name, holds = [] } of view.lanes) wrong.holders.push(...holds.filter(({ e }) => !hasTicket(name, e.token)).map(({ e }) => `${name} ${e.token}`));
  const overlaps = (holds) => holds.some((one, i) => holds.slice(0, i).some((other) => one.from < other.to));
  if (labels.some((words) => words.endsWith('a second holder')) !== [...model.locks.values()].some(overlaps)) wrong.holders.push('a second holder');
  wrong['zoomed counts'] = zoomedCounts(page);
  const silent = (second) => model.events.filter((e) => e.k === 'bin' && e.t === second * SECOND)
    .flatMap((e) => Object.entries(e.counts)).reduce((sum, [what, count]) => sum + (what.startsWith('unacknowledged') ? count : 0), 0);
  for (const [second, [ok, bad]] of Object.entries(responses)) {
    const drawn = model.responses.get(Number(second));
    if (drawn?.ok !== ok || drawn.bad !== bad + silent(Number(second))) wrong.counts.push(`${JSON.stringify(drawn)}, not ${ok} and ${bad}`);
  }
  for (const [query, times] of Object.entries(lines)) {
    page.inside = true; page.search(query);
    const listed = new Set(page.rows.map((e) => e.t));
    wrong.filters.push(...times.filter(([t]) => !listed.has(t)).map(([, line]) => `${query} lacks ${line}`));
  }
  page.inside = false; page.search('');
  return wrong;
}

// Zooms to the end of each second with failures that one without follows, and looks for their colour after it.
function zoomedCounts(page) {
  const { model, view } = page, lane = view.lanes.find((of) => of.kind === 'herd');
  const isLast = (b) => b.bad && !model.responses.get(b.t / SECOND + 1)?.bad && b.t + 2 * SECOND < model.end;
  const isRed = (t) => {
    const { data } = view.g.getImageData(view.x(t) * view.scale, lane.y * view.scale, 1, lane.height * view.scale);
    return data.some((red, i) => i % 4 === 0 && `${[red, data[i + 1], data[i + 2]]}` === `${rgb(WRONG)}`);
  };
  return [...model.responses.values()].filter(isLast).filter((b) => {
    page.show(b.t + 0.9 * SECOND, b.t + 1.9 * SECOND); view.paint();
    return isRed(b.t + 1.47 * SECOND);
  }).map((b) => `failures are drawn after ${seconds(b.t + SECOND)}`);
}

// The sum of all letters of some lines.
function letters(lines) {
  let sum = 0;
  for (const line of lines) {
    const of = {};
    for (const key in line) if (key !== 'i' && key !== 'fate') of[key] = line[key];
    const text = JSON.stringify(of);
    for (let i = 0; i < text.length; i++) sum += text.charCodeAt(i);
  }
  return sum;
}

function touch(type, pointerId, clientX) {
  document.getElementById('lanes').dispatchEvent(new PointerEvent(type, { pointerId, clientX, clientY: 200, pointerType: 'touch', bubbles: true }));
}

// All text that is to be read, with its contrast to what is behind it and what that is.
function contrasts(page) {
  const { view } = page, found = MEMBER.map((fill, m) => [`primary ${m}`, contrast(rgb(INK[m]), rgb(fill)), fill]);
  const walk = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (walk.nextNode()) {
    const of = walk.currentNode.parentElement;
    if (!walk.currentNode.data.trim() || !of.checkVisibility({ opacityProperty: true }) || of.closest('#stops')) continue;
    let behind = of;
    while (behind && /^rgba\(.*, 0\)$/.test(getComputedStyle(behind).backgroundColor)) behind = behind.parentElement;
    const on = getComputedStyle(behind ?? document.body).backgroundColor;
    found.push([walk.currentNode.data.trim(), contrast(rgb(getComputedStyle(of).color), rgb(on)), on]);
  }
  const { text, label } = view;
  let room = Infinity;
  view.label = function (words, x, width, ...how) { room = width - 7; label.call(this, words, x, width, ...how); room = Infinity; };
  // Of what is drawn: the colours that fill a good part of its place just before.
  view.text = function (words, x, y, fill = this.c.fg, font, align = 'left') {
    const { g, scale } = this;
    g.font = font ?? `11px ${FONT}`;
    const width = Math.min(room, g.measureText(words).width), from = align === 'center' ? x - width / 2 : align === 'right' ? x - width : x;
    const { data } = g.getImageData(from * scale, (y - 4) * scale, Math.max(1, width * scale), 8 * scale), seen = new Map();
    for (let i = 0; i < data.length; i += 4) { const key = `${data[i]},${data[i + 1]},${data[i + 2]}`; if (data[i + 3]) seen.set(key, (seen.get(key) ?? 0) + 1); }
    for (const [key, count] of seen) if (count > data.length / 16) found.push([words, contrast(rgb(fill), key.split(',').map(Number)), key]);
    text.call(this, words, x, y, fill, font, align);
  };
  view.paint();
  delete view.text; delete view.label;
  return found;
}

// The red, green and blue of a colour as CSS has it.
function rgb(color) {
  const hex = /^#(..?)(..?)(..?)$/.exec(color);
  return hex ? hex.slice(1).map((of) => parseInt(of.length < 2 ? of + of : of, 16)) : color.match(/[\d.]+/g).slice(0, 3).map(Number);
}

// The ratio of WCAG 2, from 1 to 21.
function contrast(a, b) {
  const light = (of) => of.map((c) => c / 255).map((c) => (c <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4)).reduce((sum, c, i) => sum + c * [0.2126, 0.7152, 0.0722][i], 0);
  const [dark, bright] = [light(a), light(b)].sort((x, y) => x - y);
  return (bright + 0.05) / (dark + 0.05);
}

// Has something to do until this has succeeded or failed.
async function stayBusy(work) {
  const { port1, port2 } = new MessageChannel();
  let busy = true;
  const over = () => { busy = false; };
  work.then(over, over);
  while (busy) await new Promise((next) => { port1.onmessage = next; port2.postMessage(0); });
}

// Whether the lanes have more than one colour.
function drawn(view) {
  const { width, height } = view.canvases.lanes;
  const pixels = view.canvases.lanes.getContext('2d').getImageData(0, 0, width, height).data;
  let others = 0;
  for (let i = 0; i < pixels.length; i += 4 * 97) if (pixels[i] !== pixels[0] || pixels[i + 1] !== pixels[1]) others += 1;
  return others > 200;
}
