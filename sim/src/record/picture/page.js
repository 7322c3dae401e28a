// The page around the lanes: the story, the list, keys, the link. It begins at the bottom.

const $ = (id) => document.getElementById(id);
const ROW = 18;
const MOST_FINDINGS = 4;
const isFailure = (e) => e.k === 'judge' || (e.k === 'expect' && !e.met);

class Page {
  constructor(model) {
    this.model = model;
    this.view = new View(model, { lanes: $('lanes'), overview: $('overview'), ruler: $('ruler') });
    this.query = ''; this.inside = false; this.rows = []; this.pool = [];
    this.violation = firstWrong(model);
    this.head(); this.listen(); this.readLink();
    this.filter(); this.resize();
  }

  head() {
    const { header } = this.model;
    const isUnmet = header.verdict === 'safety' && this.violation && !this.model.violations.length;
    const verdict = isUnmet ? 'expectation failed' : header.verdict;
    document.title = `${header.name}: ${verdict}`;
    $('name').textContent = header.name;
    $('verdict').textContent = verdict;
    $('verdict').className = ['clean', 'stopped'].includes(header.verdict) ? '' : 'bad';
    $('facts').textContent = `seed ${header.seed} · ${header.members.length} ${header.members.length === 1 ? 'member' : 'members'} · ${(this.model.end / SECOND).toFixed(0)} s · hash ${header.hash.slice(0, 12)}`;
    $('finding').textContent = header.findings.slice(0, this.model.violations.length ? 1 : MOST_FINDINGS).join('\n');
    $('to-violation').hidden = !this.violation;
    const add = $('lease');
    for (const id of this.model.leases.keys()) if (hasEventsOf(this.model, id)) add.append(new Option(`lease ${id}`, id));
    add.hidden = $('lane').hidden = !add.length;
    $('legend').innerHTML = '<span><b>▬</b> primary, or holder of a lock</span><span><b>╱╱</b> fault, or a leader that is not promoted</span><span><b>saw tooth</b> time left, as that primary sees it</span><span><b>┄┄</b> as guaranteed to the client</span><span><b>●</b> ok <b>○</b> rejected <b>?</b> unknown <b>×</b> timed out</span><span><b>▼</b> found expired</span><span><b>◆</b> event <b>✕</b> down</span><span><b>▮</b> write <b>▯</b> lost</span><span><b>?</b> keys</span>';
  }

  tellStory() {
    const story = $('story');
    story.replaceChildren();
    const title = document.createElement('h2');
    title.textContent = this.violation ? 'Events leading to the failure' : 'Summary';
    story.append(title);
    if (!this.violation) {
      const text = document.createElement('div');
      const { verdict, findings, story: about } = this.model.header;
      const passed = { clean: about || 'No violations.', stopped: `No failure up to ${seconds(this.model.end)} s. The rest was not replayed.` };
      text.textContent = passed[verdict] ?? findings.join('\n');
      story.append(text);
      return;
    }
    let number = 0;
    this.story = []; this.view.badges.clear();
    const more = document.createElement('button');
    more.textContent = this.whole ? 'less' : 'more'; more.title = 'x';
    more.onclick = () => this.tellMore();
    title.append(' ', more);
    for (const { title: name, steps } of tell(this.model, this.violation, this.whole)) {
      const head = document.createElement('h3');
      head.textContent = name;
      story.append(head);
      for (const { e, t = e?.t, m = e?.m, text, kind } of steps) {
        const step = document.createElement('div');
        step.className = `step ${kind ?? ''}${e?.k === 'deviate' ? ' wrong' : ''}`;
        const badge = document.createElement('span');
        badge.className = `badge ${kind === 'bad' || kind === 'missing' ? 'bad' : ''}`;
        badge.textContent = e ? String(++number) : '·';
        const time = document.createElement('span');
        time.className = 'time';
        time.textContent = t == null ? '' : seconds(t);
        const said = document.createElement('span');
        const isOfMember = m && !['ask', 'told', 'gave-up', 'lost', 'judge'].includes(e?.k);
        said.textContent = `${isOfMember ? `member ${m}: ` : ''}${text ?? words(e)}`;
        step.append(badge, time, said);
        if (e) {
          step.dataset.n = e.n;
          step.onclick = () => this.select(e, true);
          step.tabIndex = 0;
          this.view.badges.set(e, { number, kind });
          this.story.push(e);
        }
        story.append(step);
      }
    }
  }

  tellMore() { this.whole = !this.whole; this.tellStory(); this.resize(); this.writeLink(); }

  // What is shown first: all of the story up to the violation.
  toViolation() {
    if (!this.violation) return this.show(0, this.model.end);
    const { property } = this.violation;
    const t = failedAt(this.model, this.violation);
    const of = (this.story ?? []).map((e) => e.t).filter((at) => at < t);
    let from = Math.min(...of, t), to = t;
    const late = t - Math.max(...of, from);
    if (property.startsWith('L')) {
      // What is only missed at the end went wrong long before it.
      if (late > (t - from) * 0.7 && of.length > 1) to = t - late;
    } else {
      // What lies far back would leave no room for the rest.
      while (of.length > 3 && of[1] - of[0] > (t - of[0]) * 0.7) of.shift();
      from = Math.min(...of, t);
    }
    const room = (to - from) * 0.1 + 0.02 * SECOND;
    this.show(from - room, to + room);
  }

  // The violation, or the story's last event up to the failure if that came earlier.
  failingEvent() {
    if (!this.violation) return null;
    return this.story.findLast((e) => e.t <= failedAt(this.model, this.violation)) ?? this.violation;
  }

  show(from, to) {
    const least = 20000, { end } = this.model;
    let width = Math.max(least, Math.min(to - from, end * 1.02));
    from = Math.max(-end * 0.01, Math.min(from, end * 1.01 - width));
    this.view.from = from; this.view.to = from + width;
    this.draw(); this.writeLink();
  }

  zoom(factor, x) {
    const t = x == null ? (this.view.from + this.view.to) / 2 : this.view.time(x);
    this.show(t - (t - this.view.from) * factor, t + (this.view.to - t) * factor);
  }

  // Shows what leaves each moment that is held where its pointer is.
  drag([a, b]) {
    const wide = this.view.width - GUTTER;
    const apart = b && Math.abs(b.x - a.x) > 10 && b.t !== a.t;
    const each = apart ? Math.abs((b.t - a.t) / (b.x - a.x)) : (this.view.to - this.view.from) / wide;
    const from = a.t - (a.x - GUTTER) * each;
    this.show(from, from + wide * each);
  }

  pan(share) { const by = (this.view.to - this.view.from) * share; this.show(this.view.from + by, this.view.to + by); }

  draw() {
    if (this.pending) return;
    this.pending = true;
    requestAnimationFrame(() => { this.pending = false; this.view.paint(); });
  }

  resize() {
    this.view.layout();
    // The first pass may bring a scroll bar, which narrows the lanes.
    for (let pass = 0; pass < 2; pass++) this.view.resize($('scroll').clientWidth, $('scroll').clientHeight);
    this.stops(); this.labelLaneButton();
    this.draw(); this.drawList();
  }

  // A place for Tab to stop at each lane: it filters the list by it.
  stops() {
    $('stops').replaceChildren(...this.view.lanes.map((lane) => {
      const stop = document.createElement('button');
      stop.textContent = lane.name;
      stop.style.top = `${lane.y}px`; stop.style.height = `${lane.height}px`;
      stop.onclick = () => this.search(lane.kind === 'lease' ? `lease:${lane.lease.id}` : lane.kind === 'member' ? `member:${lane.member.id}` : '');
      return stop;
    }));
  }

  search(query) { this.query = query; $('query').value = query; this.filter(); this.writeLink(); }

  filter() {
    const wanted = { words: [] };
    for (const part of this.query.toLowerCase().split(/\s+/).filter(Boolean)) {
      const field = /^(lease|member|kind):(.+)$/.exec(part);
      if (field) (wanted[field[1]] ??= []).push(...field[2].split(',')); else wanted.words.push(part);
    }
    this.rows = this.model.events.filter((e) => {
      if (isFailure(e)) return true;
      if (!this.inside && !wanted.kind && INSIDE.has(e.k)) return false;
      if (wanted.kind && !wanted.kind.includes(e.k) && !wanted.kind.includes(kindOf(e))) return false;
      const isGeneral = GENERAL.has(e.k);
      if (wanted.member && !wanted.member.includes(String(e.m)) && !(isGeneral && (!e.m || e.k === 'log'))) return false;
      if (wanted.lease && !isGeneral && !leasesBehind(this.model, e).some((id) => wanted.lease.includes(String(id)))) return false;
      if (!wanted.words.length) return true;
      const said = `${kindOf(e)} ${words(e)}`.toLowerCase();
      return wanted.words.every((word) => said.includes(word));
    });
    this.sayWhatIsMissing(wanted.lease ?? []);
    $('count').textContent = `${this.rows.length.toLocaleString('en')} of ${this.model.events.length.toLocaleString('en')}`;
    this.spacer ??= $('list').appendChild(document.createElement('div'));
    this.spacer.style.height = `${this.rows.length * ROW}px`;
    this.drawList();
  }

  sayWhatIsMissing(wantedLeases) {
    const { model } = this;
    const { detail, herds, replay } = model.header;
    const advice = (what, option) => (replay ? `For ${what}, run: ${replay} ${option} --html run.html` : `For ${what}, replay it with ${option}.`);
    const missing = wantedLeases.find((id) => /^-?\d+$/.test(id) && !hasEventsOf(model, id));
    const notes = [];
    if (!detail.all && herds.length) {
      notes.push(`This page holds a selection: of the client groups, it has only lease ${detail.leases.join(', ')}, and counts the rest.`);
      notes.push(advice(missing ? `lease ${missing}` : 'another', `--lease ${missing ?? 'ID'}`));
    } else if (!detail.all) {
      notes.push('This page holds a selection.', advice("a member's inputs and outputs", '--member N'));
    }
    if (model.locks.size > MOST_LOCKS) notes.push(`Only ${MOST_LOCKS} of ${model.locks.size} locks have a lane; kind:hold lists all.`);
    $('selection').textContent = notes.join(' ');
  }

  drawList() {
    const list = $('list'), first = Math.max(0, Math.floor(list.scrollTop / ROW) - 3);
    const last = Math.min(this.rows.length, Math.ceil((list.scrollTop + list.clientHeight) / ROW) + 3);
    while (this.pool.length < last - first) {
      const row = document.createElement('div');
      row.setAttribute('role', 'option');
      row.onmouseenter = () => { this.view.hovered = row.event; this.draw(); };
      row.onmouseleave = () => { this.view.hovered = null; this.draw(); };
      row.onclick = () => this.select(row.event, true);
      list.append(row); this.pool.push(row);
    }
    this.pool.forEach((row, i) => {
      const e = this.rows[first + i];
      row.style.display = e && first + i < last ? '' : 'none';
      if (!e) return;
      row.event = e;
      row.style.top = `${(first + i) * ROW}px`;
      row.className = `row${e === this.view.selected ? ' sel' : ''}${e === this.view.hovered ? ' hover' : ''}${isFailure(e) ? ' bad' : ''}`;
      row.setAttribute('aria-selected', e === this.view.selected);
      row.textContent = `${seconds(e.t).padStart(9)} ${e.m ?? ' '} ${kindOf(e).padEnd(10)} ${words(e)}`;
    });
  }

  reveal(e) {
    const list = $('list');
    let at = this.rows.indexOf(e);
    if (at < 0) at = lower(this.rows, e.t);
    const y = at * ROW;
    if (y < list.scrollTop || y > list.scrollTop + list.clientHeight - ROW) list.scrollTop = Math.max(0, y - list.clientHeight / 2);
    this.drawList();
  }

  select(e, centre) {
    this.view.selected = e;
    if (e) {
      const x = this.view.x(e.t);
      if (x < GUTTER + 30 || x > this.view.width - 30) {
        const half = (this.view.to - this.view.from) / 2;
        if (centre || x < GUTTER || x > this.view.width) this.show(e.t - half, e.t + half);
      }
      this.reveal(e);
    }
    this.showDetail(e);
    for (const step of document.querySelectorAll('.step')) step.classList.toggle('sel', e != null && step.dataset.n === String(e.n));
    this.draw(); this.drawList(); this.writeLink();
  }

  showDetail(e) {
    const detail = $('detail');
    detail.replaceChildren();
    if (!e) return;
    const head = document.createElement('div');
    head.innerHTML = '<b></b> <span></span>';
    head.firstChild.textContent = `${seconds(e.t)} s${e.m ? `, member ${e.m}` : ''}, ${kindOf(e)}`;
    head.lastChild.textContent = e.line ? `line ${e.line} of the scenario` : '';
    const said = document.createElement('code');
    said.textContent = words(e);
    detail.append(head, said);
    const causes = chain(this.model, e).slice(0, -1).reverse();
    if (causes.length) {
      const of = document.createElement('div');
      of.append('caused by: ');
      causes.forEach((cause, i) => {
        const link = document.createElement('a');
        link.textContent = `${kindOf(cause)} at ${seconds(cause.t)}`;
        link.onclick = () => this.select(cause, true);
        link.tabIndex = 0;
        of.append(i ? ' ← ' : '', link);
      });
      detail.append(of);
    }
  }

  // The next event of the list, or with `same` of the same lease or member.
  move(by, same) {
    const { selected } = this.view;
    const leases = (e) => leasesBehind(this.model, e).map(String);
    // An event may name several leases, so the one that the reader follows is kept.
    if (selected && !leases(selected).includes(this.followed)) [this.followed] = leases(selected);
    const isAlike = (e) => (this.followed == null ? e.m === selected.m : leases(e).includes(this.followed));
    const rows = same && selected ? this.rows.filter(isAlike) : this.rows;
    if (!rows.length) return;
    let at = selected ? rows.indexOf(selected) : -1;
    if (at < 0) at = lower(rows, selected?.t ?? this.view.from) - (by > 0 ? 1 : 0);
    this.select(rows[Math.max(0, Math.min(rows.length - 1, at + by))], true);
  }

  // The next turn of events: a fault, a role, a violation.
  jump(by) {
    const t = this.view.selected?.n ?? 0;
    const turns = this.model.events.filter((e) => ['effect', 'role', 'log', 'process', 'over', 'judge'].includes(e.k));
    const next = by > 0 ? turns.find((e) => e.n > t) : turns.filter((e) => e.n < t).pop();
    if (next) this.select(next, true);
  }

  cause() { const { selected } = this.view; if (selected?.c) this.select(byN(this.model, selected.c), true); }

  flip() {
    const root = document.documentElement;
    root.dataset.theme = root.dataset.theme === 'dark' ? 'light' : 'dark';
    this.resize(); this.writeLink();
  }

  // Shows the lane of the chosen lease and scrolls to it, or hides it.
  toggleLane() {
    const { view } = this, id = $('lease').value, others = view.shownLeases.filter((shown) => shown !== id);
    view.shownLeases = others.length < view.shownLeases.length ? others : [...others, id];
    this.resize(); this.writeLink();
    const added = view.lanes.findIndex((lane) => lane.lease?.id === id);
    $('stops').children[added]?.scrollIntoView({ block: 'nearest' });
  }

  labelLaneButton() { $('lane').textContent = this.view.shownLeases.includes($('lease').value) ? 'hide lane' : 'show lane'; }

  help() {
    const help = $('help');
    help.hidden = !help.hidden;
    if (help.hidden) return;
    help.innerHTML = '<h2>Keys</h2><dl></dl><p class="dim">The wheel scrolls; with Ctrl it zooms, and with Shift it pans. A drag pans, with two fingers it zooms; a double click zooms in. Esc closes this.</p>';
    const list = help.querySelector('dl');
    for (const [keys, what] of KEYS) {
      const key = document.createElement('dt'), text = document.createElement('dd');
      key.textContent = keys; text.textContent = what;
      list.append(key, text);
    }
  }

  key(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const { target } = event;
    if (target.id === 'query' || target.tagName === 'SELECT') { if (event.key === 'Escape') target.blur(); return; }
    if (event.key === 'Enter' && target.tagName !== 'BUTTON') target.onclick?.();
    const actions = {
      w: () => this.zoom(0.7), '+': () => this.zoom(0.7), '=': () => this.zoom(0.7), s: () => this.zoom(1 / 0.7), '-': () => this.zoom(1 / 0.7),
      a: () => this.pan(-0.2), d: () => this.pan(0.2), ArrowLeft: () => this.pan(-0.1), ArrowRight: () => this.pan(0.1),
      0: () => this.show(0, this.model.end), v: () => this.toViolation(),
      j: () => this.move(1), k: () => this.move(-1), ArrowDown: () => this.move(1), ArrowUp: () => this.move(-1),
      n: () => this.move(1, true), p: () => this.move(-1, true), ']': () => this.jump(1), '[': () => this.jump(-1), c: () => this.cause(),
      m: () => $('messages').click(), x: () => this.violation && this.tellMore(), i: () => $('inside').click(), t: () => this.flip(), '/': () => $('query').focus(), '?': () => this.help(),
      Escape: () => { $('help').hidden = true; this.select(null); },
    };
    const action = actions[event.key];
    if (action) { event.preventDefault(); action(); }
  }

  listen() {
    const { view } = this, lanes = $('lanes');
    addEventListener('resize', () => this.resize());
    addEventListener('hashchange', () => { this.readLink(); this.filter(); this.resize(); });
    document.addEventListener('keydown', (event) => this.key(event));
    $('to-violation').onclick = () => this.toViolation();
    $('to-all').onclick = () => this.show(0, this.model.end);
    $('theme').onclick = () => this.flip();
    $('keys').onclick = () => this.help();
    $('query').oninput = (event) => { this.query = event.target.value; this.filter(); this.writeLink(); };
    $('inside').onchange = (event) => { this.inside = event.target.checked; this.filter(); this.writeLink(); };
    $('messages').onchange = (event) => { view.showMessages = event.target.checked; this.draw(); this.writeLink(); };
    $('lease').onchange = () => this.labelLaneButton();
    $('lane').onclick = () => this.toggleLane();
    $('list').onscroll = () => { this.drawList(); this.writeLink(); };
    $('scroll').onscroll = () => this.writeLink();
    $('scroll').addEventListener('wheel', (event) => {
      const sideways = event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY);
      if (!sideways && !event.ctrlKey && !event.metaKey) return;
      event.preventDefault();
      if (sideways) this.pan((event.deltaX || event.deltaY) / view.width); else this.zoom(1.0015 ** event.deltaY, event.offsetX);
    }, { passive: false });
    // Each pointer that is down holds the moment that it came down on: one pans, two zoom.
    const held = new Map();
    let moved = false;
    const hold = () => { for (const of of held.values()) of.t = view.time(of.x); };
    lanes.onpointerdown = (event) => {
      if (event.isTrusted) lanes.setPointerCapture(event.pointerId);
      moved = held.size > 0;
      held.set(event.pointerId, { x: event.offsetX, began: event.offsetX });
      hold();
    };
    lanes.onpointermove = (event) => {
      const of = held.get(event.pointerId);
      if (of) {
        of.x = event.offsetX;
        moved ||= Math.abs(of.x - of.began) > 3;
        if (moved) this.drag([...held.values()]);
        return;
      }
      view.cursor = event.offsetX > GUTTER ? view.time(event.offsetX) : null;
      view.hovered = view.hit(event.offsetX, event.offsetY);
      this.tip(event, view.hovered);
      if (view.hovered) this.reveal(view.hovered);
      this.draw();
    };
    lanes.onpointerup = lanes.onpointercancel = (event) => {
      if (event.type === 'pointerup' && held.has(event.pointerId) && !moved) { const e = view.hit(event.offsetX, event.offsetY); if (e) this.select(e); }
      held.delete(event.pointerId);
      hold();
    };
    lanes.onpointerleave = () => { view.cursor = view.hovered = null; this.tip(null); this.draw(); };
    lanes.ondblclick = (event) => this.zoom(0.25, event.offsetX);
    const seek = (event) => {
      if (event.type === 'pointermove' && !event.buttons) return;
      const t = (event.offsetX - GUTTER) / (view.width - GUTTER) * this.model.end, half = (view.to - view.from) / 2;
      this.show(t - half, t + half);
    };
    $('overview').onpointerdown = $('overview').onpointermove = seek;
  }

  tip(event, e) {
    const tip = $('tip');
    tip.style.display = e ? 'block' : 'none';
    if (!e) return;
    tip.textContent = `${seconds(e.t)} s${e.m ? `  member ${e.m}` : ''}  ${kindOf(e)}\n${words(e).slice(0, 300)}`;
    tip.style.left = `${Math.max(0, Math.min(event.clientX + 14, innerWidth - 480))}px`;
    tip.style.top = `${Math.min(event.clientY + 14, innerHeight - 120)}px`;
  }

  // The link holds the whole view, so that a copy of it shows the same.
  link() {
    const { view } = this, link = new URLSearchParams();
    link.set('view', `${(view.from / SECOND).toFixed(6)},${(view.to / SECOND).toFixed(6)}`);
    if (view.selected) link.set('n', view.selected.n);
    if (this.query) link.set('q', this.query);
    if (this.inside) link.set('inside', 1);
    if (view.showMessages) link.set('messages', 1);
    if (this.whole) link.set('more', 1);
    if (view.shownLeases.join() !== firstLeases(this.model).join()) link.set('lanes', view.shownLeases.join());
    if ($('scroll').scrollTop) link.set('top', Math.round($('scroll').scrollTop));
    link.set('row', Math.round($('list').scrollTop / ROW));
    if (document.documentElement.dataset.theme) link.set('theme', document.documentElement.dataset.theme);
    return `#${link}`;
  }

  writeLink() {
    clearTimeout(this.writing);
    this.writing = setTimeout(() => history.replaceState(null, '', this.link()), 200);
  }

  readLink() {
    const link = new URLSearchParams(location.hash.slice(1)), root = document.documentElement;
    root.dataset.theme = link.get('theme') ?? (matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light');
    this.query = $('query').value = link.get('q') ?? '';
    this.inside = $('inside').checked = link.has('inside');
    this.view.showMessages = $('messages').checked = link.has('messages');
    this.whole = link.has('more');
    this.tellStory();
    const lanes = link.get('lanes')?.split(',') ?? firstLeases(this.model);
    this.view.shownLeases = [...new Set(lanes)].filter((id) => this.model.leases.has(id));
    queueMicrotask(() => {
      const [from, to] = (link.get('view') ?? '').split(',').map((t) => Number(t) * SECOND);
      if (to > from) this.show(from, to); else this.toViolation();
      const selected = byN(this.model, Number(link.get('n'))) ?? (link.has('view') ? null : this.failingEvent());
      this.view.selected = selected ?? null; this.showDetail(selected);
      if (selected && !link.has('row')) this.reveal(selected);
      else $('list').scrollTop = ROW * Number(link.get('row') ?? lower(this.rows, this.view.from));
      this.drawList();
      $('scroll').scrollTop = Number(link.get('top'));
    });
  }
}

const KEYS = [
  ['w, s', 'zoom in, out'], ['a, d, ←, →', 'pan'], ['0', 'the whole run'], ['v', 'to the violation'],
  ['j, k, ↓, ↑', 'next, previous event of the list'], ['n, p', 'next, previous of the same lease or member'],
  ['], [', 'next, previous fault, role or violation'], ['c', 'to the cause of what is selected'],
  ['x', 'more or fewer causes'], ['m', 'messages'], ['i', 'internals: inputs, outputs, messages, disk'], ['/', 'filter'], ['t', 'light or dark'], ['Tab', 'from lane to lane, and from step to step of the story; Enter takes it'], ['?', 'this'],
];

async function load() {
  const letters = atob($('data').textContent.trim()), packed = new Uint8Array(letters.length);
  for (let i = 0; i < packed.length; i++) packed[i] = letters.charCodeAt(i);
  $('data').remove();
  const stream = new Blob([packed]).stream().pipeThrough(new DecompressionStream('gzip'));
  return unpack(new Uint8Array(await new Response(stream).arrayBuffer()));
}

(async () => {
  const began = performance.now(), tries = location.hash.includes('selftest='), loading = load();
  // A browser that only dumps the page lets its time run on while nothing seems to happen.
  if (tries) stayBusy(loading);
  const page = new Page(readModel(await loading));
  page.view.paint();
  const opened = performance.now() - began;
  document.documentElement.dataset.ready = '1';
  if (tries) await selftest(page, opened);
})().catch((error) => { document.body.textContent = `This timeline cannot be drawn: ${error.stack}`; });
