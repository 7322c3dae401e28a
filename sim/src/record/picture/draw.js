// The lanes on their canvases. It knows the model and what is shown, and no page around.

const GUTTER = 132;
// Okabe and Ito's colours, which people with any colour vision tell apart; vermilion is kept for what is wrong.
const MEMBER = ['#888888', '#0072B2', '#E69F00', '#009E73', '#CC79A7', '#56B4E9', '#8C6BB1', '#A6761D'];
const INK = ['#000', '#fff', '#000', '#000', '#000', '#000', '#000', '#000'];
const WRONG = '#D55E00';
const FONT = 'system-ui, "DejaVu Sans", sans-serif';
const HEIGHT = { story: 58, disk: 46, why: 52, world: 54, member: 84, lease: 100, herd: 60, client: 64 };
const HOLD_ROW = 19;
const BAR_ROW = 14;
const MOST_LOCKS = 8;
const MOST_MESSAGES = 600;

const color = (m) => MEMBER[m] ?? MEMBER[0];

class View {
  constructor(model, canvases) {
    this.model = model;
    this.canvases = canvases;
    this.from = 0; this.to = model.end; this.selected = null; this.hovered = null; this.cursor = null;
    this.showMessages = false; this.badges = new Map(); this.shownLeases = firstLeases(model); this.lanes = []; this.told = [];
  }

  layout() {
    const lanes = [{ kind: 'world', name: 'log and network', bars: this.model.world.bars }];
    if (this.model.header.why) lanes.unshift({ kind: 'why', name: 'failure rate' });
    if (this.badges.size) lanes.unshift({ kind: 'story', name: 'causes' });
    for (const [lock, holds] of [...this.model.locks].slice(0, MOST_LOCKS)) {
      const clients = [...new Set(holds.map((hold) => hold.e.by))].sort();
      lanes.push({ kind: 'lock', name: lock, holds, clients, height: 6 + HOLD_ROW * clients.length });
    }
    const { herds } = this.model.header;
    const ofClients = [...this.model.clients.keys()].sort().map((name) => ({ kind: 'client', name, bars: clientBars(this.model.clients.get(name)) }));
    // A herd's client comes last, and only if its lease has a lane.
    const isInHerd = (lane) => herds.some((herd) => lane.name.startsWith(`${herd.name}/`));
    lanes.push(...ofClients.filter((lane) => !isInHerd(lane)));
    for (const member of this.model.members.values()) {
      lanes.push({ kind: 'member', name: `member ${member.id}`, member, bars: member.bars });
      // The disk has a lane if the story mentions it, or else after a power cut. A cut that has lost nothing does not count.
      const matters = (e) => e.op !== 'cut' || e.dropped || e.torn;
      const told = [...this.badges.keys()].some((e) => e.k === 'disk' && e.m === member.id && matters(e));
      const cut = !this.badges.size && member.writings.some((of) => of.cut && matters(of.cut));
      if ((told || cut) && member.writings.some((of) => of.done.length)) lanes.push({ kind: 'disk', name: `disk of ${member.id}`, member });
    }
    for (const id of this.shownLeases) lanes.push({ kind: 'lease', name: leaseName(this.model.leases.get(id)), lease: this.model.leases.get(id) });
    if (this.model.responses.size) lanes.push({ kind: 'herd', name: herds.length === 1 ? herds[0].name : 'herds', herds });
    lanes.push(...ofClients.filter((lane) => isInHerd(lane) && this.shownLeases.some((id) => lane.name.endsWith(`/${id}`))));
    let y = 4;
    for (const lane of lanes) {
      // Faults that overlap get a row each. What lies below them is placed from `low`.
      lane.rows = barRows(lane.bars ?? []);
      const more = BAR_ROW * lane.rows.reduce((most, row) => Math.max(most, row), 0);
      lane.height = (lane.height ?? HEIGHT[lane.kind]) + more; lane.y = y; lane.low = y + more; y += lane.height + 4;
    }
    this.lanes = lanes; this.height = y + 8;
    // The events of each lane, and where they stand in it.
    for (const lane of lanes) lane.events = this.eventsOf(lane);
  }

  eventsOf(lane) {
    if (lane.kind === 'client') return this.model.clients.get(lane.name);
    if (lane.kind === 'lock') return lane.holds.map((hold) => hold.e);
    if (lane.kind === 'member') return lane.member.events.filter((e) => !INSIDE.has(e.k) || e.k === 'commit');
    if (lane.kind === 'disk') return lane.member.events.filter((e) => e.k === 'disk');
    if (lane.kind === 'lease') return lane.lease.events.filter((e) => ['ask', 'told', 'gave-up', 'lost', 'expire', 'guard', 'judge'].includes(e.k));
    if (lane.kind === 'world') return this.model.events.filter((e) => e.k === 'log' || (!e.m && ['effect', 'over', 'expect'].includes(e.k)));
    return [];
  }

  resize(width, least) {
    this.width = width = Math.max(width, GUTTER + 100);
    this.shown = Math.max(this.height, least);
    const scale = this.scale = globalThis.devicePixelRatio || 1;
    for (const [name, height] of [['lanes', this.shown], ['overview', 56], ['ruler', 24]]) {
      const canvas = this.canvases[name];
      canvas.width = Math.round(width * scale); canvas.height = Math.round(height * scale);
      canvas.style.width = `${width}px`; canvas.style.height = `${height}px`;
    }
    const style = getComputedStyle(document.documentElement);
    this.c = {};
    for (const name of ['bg', 'fg', 'dim', 'line', 'panel', 'follow', 'down', 'bad', 'sel']) this.c[name] = style.getPropertyValue(`--${name}`).trim();
    this.hatch = new Map();
  }

  x(t) { return GUTTER + (t - this.from) / (this.to - this.from) * (this.width - GUTTER); }
  time(x) { return this.from + (x - GUTTER) / (this.width - GUTTER) * (this.to - this.from); }

  // The part of a span that is in view, in pixels.
  span(from, to) {
    const a = Math.max(GUTTER, this.x(from)), b = Math.min(this.width, this.x(to));
    return b < GUTTER || a > this.width ? null : [a, Math.max(b, a + 1)];
  }

  paint() {
    const g = this.g = this.canvases.lanes.getContext('2d');
    g.setTransform(this.scale, 0, 0, this.scale, 0, 0);
    g.fillStyle = this.c.bg; g.fillRect(0, 0, this.width, this.shown);
    const step = this.step();
    g.fillStyle = this.c.line;
    for (let t = Math.ceil(this.from / step) * step; t <= this.to; t += step) g.fillRect(this.x(t), 0, 1, this.shown);
    for (const lane of this.lanes) {
      g.fillStyle = this.c.line; g.fillRect(0, lane.y + lane.height + 1, this.width, 1);
      this[lane.kind](lane);
    }
    if (this.showMessages || this.to - this.from < 0.4 * SECOND) this.messages();
    if (this.selected) this.causes(this.selected);
    this.violations();
    this.gutter();
    this.marked(this.hovered, this.c.dim, 1); this.marked(this.selected, this.c.fg, 2);
    if (this.cursor != null) this.vertical(this.x(this.cursor), this.c.dim, 0.7);
    this.ruler(step);
    this.overview();
  }

  step() {
    const least = (this.to - this.from) / Math.max(4, (this.width - GUTTER) / 90);
    const power = 10 ** Math.floor(Math.log10(least));
    return [1, 2, 5, 10].map((k) => k * power).find((s) => s >= least);
  }

  text(words, x, y, fill = this.c.fg, font = `11px ${FONT}`, align = 'left') {
    const g = this.g;
    g.font = font; g.fillStyle = fill; g.textAlign = align; g.textBaseline = 'middle'; g.fillText(words, x, y);
  }

  // Words inside a bar, if there is room for some.
  label(words, x, width, y, fill, font) {
    if (width < 18) return;
    const g = this.g;
    g.save(); g.beginPath(); g.rect(x, y - 10, width - 3, 20); g.clip(); this.text(words, x + 4, y, fill, font); g.restore();
  }

  hatched(fill) {
    if (!this.hatch.has(fill)) {
      const tile = document.createElement('canvas'); tile.width = tile.height = 7;
      const g = tile.getContext('2d'); g.strokeStyle = fill; g.lineWidth = 1.5;
      g.beginPath(); g.moveTo(0, 7); g.lineTo(7, 0); g.moveTo(-1, 1); g.lineTo(1, -1); g.moveTo(6, 8); g.lineTo(8, 6); g.stroke();
      this.hatch.set(fill, this.g.createPattern(tile, 'repeat'));
    }
    return this.hatch.get(fill);
  }

  bar(b, y, height) {
    const s = this.span(b.from, b.last);
    if (!s) return;
    const g = this.g;
    g.fillStyle = this.hatched(WRONG); g.fillRect(s[0], y, s[1] - s[0], height);
    g.strokeStyle = WRONG; g.lineWidth = 1; g.strokeRect(s[0] + 0.5, y + 0.5, s[1] - s[0] - 1, height - 1);
    const words = barName(b) + ending(b);
    g.font = `600 10.5px ${FONT}`;
    const width = Math.min(g.measureText(words).width + 8, s[1] - s[0] - 2);
    if (width > 18) { g.fillStyle = this.c.bg; g.fillRect(s[0] + 1, y + 1, width, height - 2); this.label(words, s[0], width + 6, y + height / 2, this.c.fg, `600 10.5px ${FONT}`); }
  }

  bars(lane, top) { lane.bars.forEach((b, i) => this.bar(b, top + lane.rows[i] * BAR_ROW, BAR_ROW - 2)); }

  // A lane's own events as ticks: one bin a pixel where they are many, so that a frame costs the width.
  ticks(events, y, height, fill) {
    const a = lower(events, this.from), b = lower(events, this.to);
    const g = this.g; g.fillStyle = fill;
    if (b - a < this.width) { for (let i = a; i < b; i++) g.fillRect(this.x(events[i].t) - 0.5, y, 1.5, height); return; }
    let i = a, most = 1; const bins = [];
    for (let x = GUTTER; x <= this.width; x++) { const next = lower(events, this.time(x + 1)); bins.push(next - i); most = Math.max(most, next - i); i = next; }
    bins.forEach((n, p) => { if (n) { const h = Math.log1p(n) / Math.log1p(most) * height; g.fillRect(GUTTER + p, y + height - h, 1, h); } });
  }

  world(lane) {
    this.bars(lane, lane.y + 2);
    const free = [-1e9, -1e9];
    for (const e of this.model.world.notes) {
      const x = this.x(e.t);
      if (x < GUTTER || x > this.width) continue;
      this.g.fillStyle = e.what === 'elected' ? this.c.fg : this.c.dim;
      this.diamond(x, lane.low + 23, 4.5);
      const words = e.what === 'elected' ? `${e.m} elected, term ${e.term}` : e.k === 'effect' ? e.w ?? e.what : e.what;
      this.g.font = `10.5px ${FONT}`;
      const row = x > free[0] ? 0 : x > free[1] ? 1 : -1;
      if (row >= 0) { this.text(words, x < GUTTER ? x : Math.max(x - 4, GUTTER + 2), lane.low + 35 + row * 12, this.c.fg, `10.5px ${FONT}`); free[row] = x + this.g.measureText(words).width + 6; }
    }
  }

  // How many of the futures from each moment on fail: where it rises, the failure was decided.
  why(lane) {
    const g = this.g, { moments } = this.model.header.why, bottom = lane.y + lane.height - 4;
    g.strokeStyle = this.c.bad; g.lineWidth = 2; g.beginPath();
    const points = moments.map((m) => [Math.max(GUTTER, Math.min(this.width, this.x(m.at_ns))), bottom - m.failed / m.futures * (lane.height - 14)]);
    points.forEach(([x, y], i) => { if (i) g.lineTo(x, y); else g.moveTo(x, y); });
    g.stroke();
    g.fillStyle = this.c.bad;
    moments.forEach((m, i) => { if (points[i][0] > GUTTER && points[i][0] < this.width) this.dot(...points[i], 2.5); });
  }

  member(lane) {
    const { member } = lane, g = this.g, y = lane.y;
    for (const r of member.roles) {
      const s = this.span(r.from, r.to);
      if (!s) continue;
      const [x, w] = [s[0], s[1] - s[0]];
      if (r.role === 'primary') { g.fillStyle = color(member.id); g.fillRect(x, y + 3, w, 17); this.label(`PRIMARY${r.term ? ' term ' + r.term : ''}`, x, w, y + 12, INK[member.id], `bold 11px ${FONT}`); }
      else if (r.role === 'leader') { g.fillStyle = this.hatched(color(member.id)); g.fillRect(x, y + 3, w, 17); this.label('leads, not promoted', x, w, y + 12); }
      else if (r.role === 'down') { g.fillStyle = this.c.down; g.fillRect(x, y + 9, w, 5); this.label('down', x, w, y + 5, this.c.dim, `10px ${FONT}`); }
      else if (r.role === 'running') { g.fillStyle = this.c.follow; g.fillRect(x, y + 10, w, 3); }
      else { g.fillStyle = this.c.follow; g.fillRect(x, y + 7, w, 9); this.label(r.leader ? `follows ${r.leader}` : 'no leader', x, w, y + 12, this.c.dim, `10px ${FONT}`); }
    }
    // A paused member keeps its role, but does not act on it.
    for (const b of member.bars.filter((b) => b.what === 'pause')) {
      const s = this.span(b.from, b.last), role = member.roles.findLast((r) => r.from <= b.from)?.role;
      if (!s) continue;
      g.fillStyle = this.c.follow; g.fillRect(s[0], y + 3, s[1] - s[0], 17);
      this.label(role === 'primary' ? 'paused as primary' : 'paused', s[0], s[1] - s[0], y + 12, this.c.dim);
    }
    this.bars(lane, y + 23);
    const { low } = lane;
    this.skew(member, low + 38, 10);
    const marks = member.marks;
    for (let i = lower(marks, this.from), last = -9; i < marks.length && marks[i].t <= this.to; i++) {
      const e = marks[i], x = this.x(e.t);
      if (x - last < 3) continue;
      last = x; this.mark(e, x, low + 54);
    }
    this.ticks(lane.inputs ??= member.events.filter((e) => e.k === 'in' || e.k === 'out' || e.k === 'apply'), low + 64, 7, this.c.dim);
    for (const c of member.commits) {
      const s = this.span(c.from, c.to);
      if (s && (s[1] - s[0] > 1.5 || member.commits.length < 400)) { g.fillStyle = color(member.id); g.fillRect(s[0], low + 74, s[1] - s[0], 4); }
    }
    this.ticks(lane.disk ??= member.events.filter((e) => e.k === 'disk'), low + 79, 4, this.c.dim);
  }

  // Each client has a row, so that two holders are one above the other. Their overlap is marked.
  lock(lane) {
    const g = this.g;
    let heldUntil = 0;
    for (const { from, to, e } of lane.holds) {
      const y = this.place(e);
      const whole = this.span(from, to);
      const overlap = from < heldUntil && this.span(from, Math.min(to, heldUntil));
      heldUntil = Math.max(heldUntil, to);
      if (!whole) continue;
      g.fillStyle = this.c.fg; g.fillRect(whole[0], y - 8, whole[1] - whole[0], 16);
      if (overlap) { g.fillStyle = this.c.bad; g.fillRect(overlap[0], y - 8, overlap[1] - overlap[0], 16); }
      this.label(`${e.by}, token ${e.token}${overlap ? ': a second holder' : ''}`, whole[0], whole[1] - whole[0], y, this.c.bg, `bold 11px ${FONT}`);
    }
  }

  // The latest events are labelled first, since they lead to the violation.
  client(lane) {
    const font = `10.5px ${FONT}`, free = [Infinity, Infinity, Infinity];
    this.bars(lane, lane.y + 2);
    for (const e of [...lane.events].reverse()) {
      const x = this.x(e.t), what = clientWords(e);
      if (e.until != null || x < GUTTER || x > this.width) continue;
      this.g.fillStyle = e.what === 'log' ? this.c.dim : this.c.fg;
      this.diamond(x, lane.low + 21, 3.5);
      this.g.font = font;
      const width = this.g.measureText(what).width, right = Math.max(x, GUTTER + width), row = free.findIndex((left) => right < left);
      if (row < 0) continue;
      this.text(what, right + 3, lane.low + 32 + row * 12, this.c.fg, font, 'right');
      free[row] = right - width - 8;
    }
  }

  mark(e, x, y) {
    const g = this.g;
    if (e.k === 'expire') { g.fillStyle = WRONG; this.triangle(x, y, 5); return; }
    const bad = e.k === 'effect' || ['power-lost', 'failed', 'down', 'unreadable', 'empty-disk', 'older-disk'].includes(e.what);
    g.strokeStyle = g.fillStyle = bad ? WRONG : this.c.fg;
    if (e.what === 'power-lost' || e.what === 'down' || e.what === 'failed') this.cross(x, y, 4);
    else if (e.k === 'clock') this.ring(x, y, 4);
    else this.diamond(x, y, 4);
  }

  // How far a clock is from true time, as a curve, if it ever is.
  skew(member, y, height) {
    const points = member.skew, most = Math.max(...points.map((p) => Math.abs(p[1])));
    if (most < 1e6) return;
    const g = this.g; g.strokeStyle = color(member.id); g.lineWidth = 1.5; g.beginPath();
    points.forEach(([t, skew], i) => { const x = Math.max(GUTTER, Math.min(this.width, this.x(t))), py = y + height / 2 - skew / most * height / 2; if (i) g.lineTo(x, py); else g.moveTo(x, py); });
    g.stroke();
  }

  lease(lane) {
    const { lease } = lane, g = this.g, top = lane.y + 24, bottom = lane.y + lane.height - 22, height = bottom - top;
    const ttl = Math.max(0, ...ttlsDuring(lease, this.from, this.to));
    let most = ttl || SECOND;
    for (const points of lease.due.values()) for (const p of points) if (p.at != null) most = Math.max(most, Math.min(p.at - p.t, 2 * (ttl || Infinity)));
    const py = (left) => bottom - Math.max(0, Math.min(left, most)) / most * height;
    let row = 0;
    for (const [m, points] of lease.due) {
      points.forEach((p, i) => {
        const until = i + 1 < points.length ? points[i + 1].t : this.model.end;
        const s = this.span(p.t, until);
        if (!s) return;
        if (p.there) { g.fillStyle = color(m); g.fillRect(s[0], bottom + 4 + row * 3, s[1] - s[0], 2); }
        if (p.at != null) this.tooth(p.t, Math.min(until, p.at), p.at, until, py, color(m));
      });
      row += 1;
    }
    g.strokeStyle = this.c.fg; g.lineWidth = 1.3; g.setLineDash([4, 3]);
    lease.told.forEach(([t, until], i) => {
      const to = i + 1 < lease.told.length ? lease.told[i + 1][0] : until;
      const from = Math.max(t, this.from), last = Math.min(to, until, this.to);
      if (last <= from) return;
      g.beginPath(); g.moveTo(this.x(from), py(until - from)); g.lineTo(this.x(last), py(until - last)); g.stroke();
    });
    g.setLineDash([]);
    let free = -1e9;
    const calls = lease.calls;
    for (const call of calls) {
      const s = this.span(call.from, call.to ?? this.model.end);
      if (!s) continue;
      g.fillStyle = color(call.member); g.fillRect(s[0], lane.y + 11, s[1] - s[0], 2);
      const asked = this.x(call.from);
      if (asked >= GUTTER) {
        g.fillRect(asked - 1, lane.y + 6, 2, 12);
        const never = call.to == null && this.model.header.verdict !== 'stopped', said = never ? `${call.op}: no response` : call.op;
        g.font = `${never ? 'bold ' : ''}10px ${FONT}`;
        const wide = g.measureText(said).width;
        // What matters stands in front of what is there already.
        if (never && asked <= free) { g.fillStyle = this.c.bg; g.fillRect(asked + 2, lane.y, wide + 4, 10); }
        if (asked > free || never) { this.text(said, asked + 4, lane.y + 5, never ? this.c.bad : this.c.fg, g.font); free = asked + wide + 12; }
      }
      if (call.to != null) this.outcome(call.outcome, this.x(call.to), lane.y + 12);
    }
    g.fillStyle = WRONG;
    for (const e of lease.expired) { const x = this.x(e.t); if (x >= GUTTER && x <= this.width) this.triangle(x, bottom - 2, 5); }
  }

  // The time left on one member, from one deadline to the next: it falls to nothing, and stays there.
  tooth(from, to, at, until, py, fill) {
    const g = this.g, a = Math.max(from, this.from), b = Math.min(to, this.to);
    if (b > a) {
      g.beginPath(); g.moveTo(this.x(a), py(at - a)); g.lineTo(this.x(b), py(at - b)); g.strokeStyle = fill; g.lineWidth = 2; g.stroke();
      g.lineTo(this.x(b), py(0)); g.lineTo(this.x(a), py(0)); g.closePath(); g.globalAlpha = 0.16; g.fillStyle = fill; g.fill(); g.globalAlpha = 1;
    }
    const s = at < until ? this.span(at, until) : null;
    if (s) { g.fillStyle = WRONG; g.fillRect(s[0], py(0) - 1, s[1] - s[0], 2); }
  }

  outcome(outcome, x, y) {
    if (x < GUTTER || x > this.width) return;
    const g = this.g; g.fillStyle = g.strokeStyle = this.c.fg;
    if (outcome === 'ok') this.dot(x, y, 3.5);
    else if (outcome === 'refused') { g.fillStyle = this.c.bg; this.dot(x, y, 3.5); this.ring(x, y, 3.5); }
    else if (outcome === 'unknown') { g.fillStyle = this.c.bg; this.dot(x, y, 6); this.text('?', x, y, this.c.bad, `bold 13px ${FONT}`, 'center'); }
    else { g.strokeStyle = this.c.bad; this.cross(x, y, 3.5); }
  }

  herd(lane) {
    const g = this.g;
    const all = [...this.model.responses.values()];
    const most = all.reduce((most, b) => Math.max(most, b.ok + b.bad), 1);
    for (const b of all) {
      const s = this.span(b.t, b.t + SECOND);
      if (!s) continue;
      const w = Math.max(1, s[1] - s[0] - 1), h = (n) => n / most * (lane.height - 16), y = lane.y + lane.height - 4;
      g.fillStyle = '#009E73'; g.fillRect(s[0], y - h(b.ok), w, h(b.ok));
      g.fillStyle = WRONG; g.fillRect(s[0], y - h(b.ok) - h(b.bad), w, h(b.bad));
    }
  }

  laneOfMember(m) { return this.lanes.find((lane) => lane.kind === 'member' && lane.member.id === m); }

  messages() {
    const g = this.g, shown = this.model.messages.filter((m) => m.end.t >= this.from && m.sent.t <= this.to);
    for (const m of shown.slice(0, MOST_MESSAGES)) {
      const a = this.laneOfMember(m.sent.m), b = this.laneOfMember(m.lost ? m.sent.to : m.end.m);
      if (!a || !b) continue;
      const [x0, y0, x1, y1] = [this.x(m.sent.t), a.low + 67, this.x(m.end.t), b.low + 67];
      g.strokeStyle = m.lost ? WRONG : color(m.sent.m); g.globalAlpha = 0.55; g.lineWidth = 1; g.setLineDash(m.lost ? [3, 3] : []);
      const end = m.lost ? [x0 + 8, y0 + (y1 - y0) * 0.4] : [x1, y1];
      g.beginPath(); g.moveTo(Math.max(GUTTER, x0), y0); g.lineTo(Math.max(GUTTER, end[0]), end[1]); g.stroke();
      if (m.lost) { g.globalAlpha = 1; this.cross(end[0], end[1], 3); }
    }
    g.globalAlpha = 1; g.setLineDash([]);
    if (shown.length > MOST_MESSAGES) this.text(`the first ${MOST_MESSAGES} of ${shown.length} messages; zoom in for the rest`, GUTTER + 4, this.shown - 8);
  }

  // An event's causes, and what it causes, as a line from lane to lane.
  causes(e) {
    const g = this.g, points = chain(this.model, e).map((of) => [this.x(of.t), this.place(of)]).filter(([, y]) => y != null);
    g.strokeStyle = this.c.fg; g.lineWidth = 1.2; g.setLineDash([2, 3]); g.beginPath();
    points.forEach(([x, y], i) => { const at = Math.max(GUTTER, Math.min(this.width, x)); if (i) g.lineTo(at, y); else g.moveTo(at, y); });
    g.stroke(); g.setLineDash([]);
  }

  laneOf(e) {
    const lock = e.k === 'hold' && this.lanes.find((lane) => lane.kind === 'lock' && lane.name === lockName(e));
    const client = (e.k === 'client' || e.k === 'hold') && this.lanes.find((lane) => lane.kind === 'client' && lane.name === e.by);
    if (lock || client) return lock || client;
    const of = ['ask', 'told', 'gave-up', 'lost', 'judge', 'guard'].includes(e.k) && e.lease != null
      ? this.lanes.find((lane) => lane.kind === 'lease' && lane.lease.id === String(e.lease)) : null;
    const disk = e.k === 'disk' ? this.lanes.find((lane) => lane.kind === 'disk' && lane.member.id === e.m) : null;
    return of ?? disk ?? (e.m && this.laneOfMember(e.m)) ?? this.lanes.find((lane) => lane.kind === 'world');
  }

  place(e) {
    const lane = this.laneOf(e);
    if (lane.kind === 'client') return lane.low + 21;
    if (lane.kind === 'lock') return lane.y + 12 + HOLD_ROW * lane.clients.indexOf(e.by);
    if (lane.kind === 'lease') return lane.y + 12;
    if (lane.kind === 'world') return lane.low + 26;
    if (lane.kind === 'disk') return lane.y + 27;
    if (e.k === 'role') return lane.y + 12;
    return lane.low + (e.k === 'commit' ? 76 : e.k === 'disk' ? 80 : INSIDE.has(e.k) || e.k === 'apply' ? 67 : 54);
  }

  violations() {
    failures(this.model).forEach((v, i) => {
      const x = this.x(v.t), words = v.k === 'judge' ? `✖ ${v.title} (${v.property})` : '✖ not as expected', g = this.g;
      if (x >= GUTTER - 1 && x <= this.width + 1) this.vertical(x, this.c.bad, 2);
      else if (i) return;
      // There the story has its number.
      if (x >= GUTTER && x <= this.width && [...this.badges.keys()].some((e) => e.n === v.n)) return;
      g.font = `bold 11px ${FONT}`;
      const out = x > this.width + 1 ? `${words} at ${seconds(v.t)} →` : x < GUTTER - 1 ? `← ${words} at ${seconds(v.t)}` : words;
      const width = g.measureText(out).width + 10, left = Math.max(GUTTER, Math.min(x, this.width - width));
      const { y } = this.lanes.find((lane) => lane.kind !== 'story');
      g.fillStyle = this.c.bad; g.fillRect(left, y, width, 16); this.text(out, left + 5, y + 8, this.c.bg, `bold 11px ${FONT}`);
    });
  }

  // The numbers of the story, side by side also where they share a moment, each with a line to when and where it was.
  story(lane) {
    const g = this.g, least = 19, small = `10px ${FONT}`;
    const told = [...this.badges].filter(([e]) => this.x(e.t) >= GUTTER && this.x(e.t) <= this.width)
      .map(([e, badge]) => ({ e, ...badge, words: briefly(e) }));
    g.font = small;
    for (const of of told) of.room = Math.max(least, g.measureText(of.words).width + 8);
    const wide = told.reduce((sum, of) => sum + of.room, 0) < this.width - GUTTER;
    if (!wide) for (const of of told) of.room = least;
    let free = GUTTER;
    for (const of of told) { of.x = Math.max(this.x(of.e.t), free + of.room / 2); free = of.x + of.room / 2; }
    free = this.width;
    for (const of of [...told].reverse()) { of.x = Math.min(of.x, free - of.room / 2); free = of.x - of.room / 2; }
    for (const { e, x, number, kind, words } of told) {
      const at = this.x(e.t), bottom = lane.y + lane.height;
      g.strokeStyle = g.fillStyle = kind === 'bad' ? this.c.bad : kind === 'turn' ? WRONG : this.c.fg;
      g.lineWidth = 1; g.globalAlpha = 0.5;
      g.beginPath(); g.moveTo(x, lane.y + (wide ? 36 : 20)); g.lineTo(at, bottom); g.lineTo(at, this.place(e)); g.stroke();
      g.globalAlpha = 1;
      this.dot(at, this.place(e), 2.5); this.dot(x, lane.y + 12, 8);
      this.text(String(number), x, lane.y + 12.5, kind === 'turn' ? '#000' : this.c.bg, `bold 10px ${FONT}`, 'center');
      if (wide) this.text(words, x, lane.y + 29, this.c.fg, small, 'center');
    }
    this.told = told;
  }

  // What a disk did for each commit: a commit is done within a moment, so its writes stand side by side.
  disk(lane) {
    const g = this.g, { writings } = lane.member, fill = color(lane.member.id), y = lane.y + 20, height = 14;
    let free = GUTTER;
    const first = Math.max(0, lower(writings, this.from) - 1);
    for (let i = first; i < writings.length && writings[i].t <= this.to; i++) {
      const of = writings[i], x = Math.max(this.x(of.t), free), next = writings[i + 1];
      if (x < GUTTER || this.x(of.t) < GUTTER) continue;
      const room = (next ? Math.max(this.x(next.t), x) : this.width) - x, each = Math.min(8, room / (of.done.length + 1));
      if (each < 3 && !of.cut) { g.fillStyle = fill; g.fillRect(x, y, 1.5, height); continue; }
      const wide = Math.max(each, 5);
      // The writes before a power cut end at its true time.
      const width = of.done.reduce((sum, e) => sum + (e.op === 'sync' ? 5 : wide), 5);
      const start = of.cut ? this.x(of.cut.t) - width : x;
      if (of.cut) { g.fillStyle = this.c.bg; g.fillRect(start - 2, lane.y, this.width - start, lane.height); }
      let at = start, durable = of.parts;
      for (const e of of.done) {
        if (e.op === 'sync') { durable -= 1; g.fillStyle = this.c.fg; g.fillRect(at, y - 4, 2, height + 8); at += 5; continue; }
        g.strokeStyle = durable > 0 ? fill : WRONG; g.lineWidth = 1.5;
        g.fillStyle = durable > 0 || e.fate === 'kept' ? fill : this.c.bg;
        g.fillRect(at, y, wide - 2, height); g.strokeRect(at, y, wide - 2, height);
        if (e.fate === 'torn') { g.fillStyle = fill; g.fillRect(at, y + height / 2, wide - 2, height / 2); }
        at += wide;
      }
      if (of.cut) { g.strokeStyle = WRONG; this.cross(at + 5, y + height / 2, 4); at += 12; }
      const words = of.index == null ? 'opens' : `#${of.index}: ${of.parts} ${of.parts === 1 ? 'part' : 'parts'}${of.cut ? ', power cut' : ''}`;
      g.font = `10px ${FONT}`;
      if (of.cut || g.measureText(words).width < room) this.text(words, Math.max(start, GUTTER), lane.y + 8, this.c.fg, `10px ${FONT}`);
      free = at + 4;
    }
  }

  gutter() {
    const g = this.g;
    g.fillStyle = this.c.panel; g.fillRect(0, 0, GUTTER, this.shown); g.fillStyle = this.c.line; g.fillRect(GUTTER - 1, 0, 1, this.shown);
    for (const lane of this.lanes) {
      const bad = lane.kind === 'lease' ? failedLeases(this.model).includes(lane.lease.id) : lane.kind === 'member' && this.model.violations.some((v) => v.m === lane.member.id);
      g.save(); g.beginPath(); g.rect(0, lane.y, GUTTER - 2, lane.height); g.clip();
      if (bad) { g.fillStyle = this.c.bad; g.fillRect(0, lane.y, 4, lane.height); }
      const small = `10px ${FONT}`, x = lane.kind === 'member' ? 25 : 9;
      if (lane.kind === 'member') { g.fillStyle = color(lane.member.id); g.fillRect(8, lane.y + 7, 12, 12); }
      g.font = `bold 12px ${FONT}`;
      // The longest ids leave no room for the word.
      const whole = lane.kind !== 'lease' || x + g.measureText(lane.name).width < GUTTER - 3;
      this.text(whole ? lane.name : lane.lease.client ?? lane.lease.id, x, lane.y + 13, bad ? this.c.bad : this.c.fg, whole ? g.font : `bold 9px ${FONT}`);
      if (lane.kind === 'member') {
        const { offset, ppm } = lane.member, hours = offset / SECOND / 3600;
        this.text(`clock +${hours >= 48 ? Math.round(hours / 24) + ' d' : hours.toFixed(1) + ' h'}${ppm ? `, ${ppm} ppm` : ''}`, 9, lane.y + 30, this.c.dim, small);
        this.text('faults, events', 9, lane.low + 54, this.c.dim, small); this.text('in, out; commits, disk', 9, lane.low + 72, this.c.dim, small);
      } else if (lane.kind === 'lease') {
        const ttls = ttlsDuring(lane.lease, this.from, this.to).map((ttl) => (ttl / SECOND < 1e8 ? `${ttl / SECOND} s` : 'maximum'));
        if (bad) this.text('in the failure', 9, lane.y + 29, this.c.bad, small);
        else if (lane.lease.client) this.text(`ID …${lane.lease.id.slice(-6)}`, 9, lane.y + 29, this.c.dim, small);
        this.text(ttls.length ? `ttl ${ttls.join(', then ')}` : 'never granted', 9, lane.y + 44, this.c.dim, small);
        this.text('time left ↑', 9, lane.y + lane.height - 34, this.c.dim, small); this.text('exists on member', 9, lane.y + lane.height - 14, this.c.dim, small);
      } else if (lane.kind === 'disk') {
        this.text('writes; | is an fsync', 9, lane.y + 28, this.c.dim, small);
      } else if (lane.kind === 'story') {
        this.text('numbered as in the list', 9, lane.y + 28, this.c.dim, small);
      } else if (lane.kind === 'why') {
        this.text('if reseeded at this', 9, lane.y + 28, this.c.dim, small); this.text('time; top is 100%', 9, lane.y + 41, this.c.dim, small);
      } else if (lane.kind === 'herd') {
        const leases = lane.herds.reduce((sum, herd) => sum + herd.leases, 0);
        this.text(`${leases} leases; responses`, 9, lane.y + 30, this.c.dim, small); this.text('per s: ok, failed', 9, lane.y + 43, this.c.dim, small);
      }
      g.restore();
    }
  }

  marked(e, fill, width) {
    if (!e) return;
    const x = this.x(e.t);
    if (x < GUTTER || x > this.width) return;
    this.vertical(x, fill, width / 2);
    this.g.strokeStyle = fill; this.g.lineWidth = width; this.g.strokeRect(x - 6, this.place(e) - 7, 12, 14);
  }

  vertical(x, stroke, width) { const g = this.g; g.strokeStyle = stroke; g.lineWidth = width; g.beginPath(); g.moveTo(x, 0); g.lineTo(x, this.shown); g.stroke(); }
  dot(x, y, r) { const g = this.g; g.beginPath(); g.arc(x, y, r, 0, 7); g.fill(); }
  ring(x, y, r) { const g = this.g; g.beginPath(); g.arc(x, y, r, 0, 7); g.lineWidth = 1.5; g.stroke(); }
  cross(x, y, r) { const g = this.g; g.lineWidth = 2; g.beginPath(); g.moveTo(x - r, y - r); g.lineTo(x + r, y + r); g.moveTo(x + r, y - r); g.lineTo(x - r, y + r); g.stroke(); }
  diamond(x, y, r) { const g = this.g; g.beginPath(); g.moveTo(x, y - r); g.lineTo(x + r, y); g.lineTo(x, y + r); g.lineTo(x - r, y); g.closePath(); g.fill(); }
  triangle(x, y, r) { const g = this.g; g.beginPath(); g.moveTo(x - r, y - r); g.lineTo(x + r, y - r); g.lineTo(x, y + r); g.closePath(); g.fill(); }

  ruler(step) {
    const lanes = this.g, g = this.g = this.canvases.ruler.getContext('2d');
    g.setTransform(this.scale, 0, 0, this.scale, 0, 0);
    g.fillStyle = this.c.panel; g.fillRect(0, 0, this.width, 24);
    const digits = step >= SECOND ? 0 : step >= SECOND / 10 ? 1 : step >= SECOND / 100 ? 2 : step >= SECOND / 1000 ? 3 : 6;
    for (let t = Math.ceil(this.from / step) * step; t <= this.to; t += step) {
      const x = this.x(t); g.fillStyle = this.c.dim; g.fillRect(x, 17, 1, 7);
      if (x > GUTTER + 20) this.text((t / SECOND).toFixed(digits), x, 9, this.c.fg, `11px ${FONT}`, x > this.width - 30 ? 'right' : 'center');
    }
    this.text('virtual time, s', 6, 12, this.c.dim);
    if (this.cursor != null) {
      const words = `${seconds(this.cursor)} s`; g.font = `bold 11px ${FONT}`;
      const width = g.measureText(words).width + 8, x = Math.min(this.width - width, this.x(this.cursor));
      g.fillStyle = this.c.fg; g.fillRect(x, 2, width, 16); this.text(words, x + 4, 10, this.c.bg, `bold 11px ${FONT}`);
    }
    this.g = lanes;
  }

  overview() {
    const lanes = this.g, g = this.g = this.canvases.overview.getContext('2d'), { model } = this;
    g.setTransform(this.scale, 0, 0, this.scale, 0, 0);
    g.fillStyle = this.c.panel; g.fillRect(0, 0, this.width, 56);
    const wide = this.width - GUTTER, x = (t) => GUTTER + t / model.end * wide;
    if (this.density?.length !== Math.ceil(wide) + 1) {
      this.density = new Uint32Array(Math.ceil(wide) + 1);
      for (const e of model.events) this.density[Math.min(this.density.length - 1, Math.floor(e.t / model.end * wide))] += 1;
    }
    const most = Math.log1p(this.density.reduce((a, b) => Math.max(a, b), 1));
    g.fillStyle = this.c.dim;
    this.density.forEach((n, p) => { if (n) { const h = Math.log1p(n) / most * 22; g.fillRect(GUTTER + p, 54 - h, 1, h); } });
    const rows = Math.max(2, Math.min(7, Math.floor(28 / model.members.size)));
    let y = 3;
    for (const member of model.members.values()) {
      for (const r of member.roles) {
        if (r.role === 'primary') { g.fillStyle = color(member.id); g.fillRect(x(r.from), y, Math.max(1, x(r.to) - x(r.from)), rows - 1); }
        else if (r.role === 'down') { g.fillStyle = this.c.down; g.fillRect(x(r.from), y + rows / 2 - 1, Math.max(1, x(r.to) - x(r.from)), 1.5); }
      }
      g.fillStyle = this.c.follow;
      for (const b of member.bars) if (b.what === 'pause') g.fillRect(x(b.from), y, x(b.last) - x(b.from), rows - 1);
      y += rows;
    }
    for (const v of failures(model)) { g.fillStyle = this.c.bad; g.fillRect(x(v.t) - 1, 0, 3, 56); }
    const [a, b] = [x(Math.max(0, this.from)), x(Math.min(model.end, this.to))];
    g.strokeStyle = this.c.fg; g.lineWidth = 1.5; g.strokeRect(a, 1, Math.max(2, b - a), 54);
    this.text(model.header.detail.all ? 'whole run' : 'a selection', 6, 14, this.c.dim); this.text(`${model.events.length.toLocaleString('en')} events`, 6, 30, this.c.dim);
    this.g = lanes;
  }

  // The event nearest to a point of the lanes.
  hit(x, y) {
    const lane = this.lanes.find((of) => y >= of.y && y <= of.y + of.height);
    if (!lane || x < GUTTER) return null;
    if (lane.kind === 'story') return this.told.find((of) => x >= of.x - of.room / 2 && x <= of.x + of.room / 2)?.e ?? null;
    const events = lane.events, from = lower(events, this.time(x - 8));
    let best = null, nearest = 8;
    for (let i = from; i < events.length && this.x(events[i].t) - x < nearest; i++) {
      const far = Math.abs(this.x(events[i].t) - x);
      if (far < nearest) { nearest = far; best = events[i]; }
    }
    return best;
  }
}

// The first free row for each of some bars, which are in the order of their starts.
function barRows(bars) {
  const ends = [];
  return bars.map(({ from, last }) => {
    const free = ends.findIndex((end) => end <= from), row = free < 0 ? ends.length : free;
    ends[row] = last;
    return row;
  });
}

// A fault of links is in no member's lane, so its name says whom it hits.
function barName({ what, members }) {
  if (what === 'partition') return `partition of ${members.join(', ')}`;
  return what === 'block' || what === 'delay' ? `${what} ${members.join(' → ')}` : what;
}

const clientWords = (e) => e.w.slice(e.by.length + 2, e.by.length + 62);
const clientBars = (events) => events.filter((e) => e.until != null).map((e) => ({ from: e.t, to: +e.until, last: +e.until, what: clientWords(e) }));

// The first of some events, by time, that is not before a moment.
function lower(events, t) {
  let a = 0, b = events.length;
  while (a < b) { const m = (a + b) >> 1; if (events[m].t < t) a = m + 1; else b = m; }
  return a;
}

const failures = (model) => [...model.violations, ...model.misses];

// The leases that the failures name, or that their evidence follows.
const failedLeases = (model) => [...model.header.focus.leases, ...failures(model).flatMap(leasesOf)].map(String);

// The leases that have a lane at first: those of failures, then of no herd, then the selected ones, which include one
// of each herd. The audit's leases say nothing about the scenario.
function firstLeases(model) {
  const first = new Set(failedLeases(model).slice(0, 10));
  const named = [...model.leases.keys()].filter((id) => model.leases.get(id).client !== 'audit');
  for (const id of named.filter((id) => !isOfHerd(model, id))) if (first.size < 10) first.add(id);
  for (const id of [...model.header.herds.map((herd) => herd.first), ...model.header.detail.leases]) first.add(String(id));
  return [...first].filter((id) => model.leases.has(id));
}
