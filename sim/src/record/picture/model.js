'use strict';
// From the lines of an events file to what the lanes draw. It knows no canvas and no page.

const SECOND = 1e9;
// Cut off, not rounded, as in the trace.
const seconds = (t) => (Math.trunc(t / 1e6) / 1e3).toFixed(3);

// Kinds that concern every lease, as in the text trace.
const GENERAL = new Set(['effect', 'over', 'role', 'log', 'process', 'expect']);

// Kinds that a reader looks for only when the rest has said where.
const INSIDE = new Set(['in', 'out', 'confirm', 'send', 'recv', 'drop', 'disk', 'due', 'bin', 'fault', 'agreed', 'hold']);

// What each missed expectation expected, by the number of its event.
const EXPECTED = new Map();

// The lines that pack.rs has packed: shapes of lines, the shape of each line, and a column for each place of a
// number in a shape, which keeps how much it changes.
function unpack(bytes) {
  let at = 0;
  const number = () => {
    let sum = 0;
    for (let unit = 1; ; unit *= 128) { const byte = bytes[at++]; sum += (byte & 127) * unit; if (byte < 128) return sum; }
  };
  const length = number(), text = new TextDecoder().decode(bytes.subarray(at, at += length));
  const shapes = text.split('\n').map((of) => ({ text: of, lines: 0, next: 0 }));
  const order = Array.from({ length: number() }, () => { const shape = shapes[number()]; shape.lines += 1; return shape; });
  for (const shape of shapes) {
    const columns = shape.text.split(MARK).slice(1).map(() => {
      const column = new Float64Array(shape.lines);
      for (let i = 0, last = 0; i < column.length; i++) { const change = number(); column[i] = last += change % 2 ? -(change + 1) / 2 : change / 2; }
      return column;
    });
    understand(shape, columns);
  }
  return order.map((shape) => new shape.Line(shape.next++));
}

const MARK = '\x01';
const FIELD = /"(\w+)":("(?:[^"\\]|\\.)*"|\[(?:"(?:[^"\\]|\\.)*"|[^"\]])*\]|[^",{}[\]]+)[,}]/y;

// Makes a class of a shape. A line only knows which it is: its fields are read when they are asked for, because
// most never are.
function understand(shape, columns) {
  const parts = [];
  FIELD.lastIndex = 1;
  for (let found; FIELD.lastIndex < shape.text.length && (found = FIELD.exec(shape.text));) parts.push(found.slice(1));
  if (`{${parts.map(([key, value]) => `"${key}":${value}`)}}` !== shape.text) {
    // The header, and what else has more than one level.
    const read = reader(shape.text, columns);
    shape.Line = class { constructor(i) { Object.assign(this, read(i)); } };
    return;
  }
  shape.Line = class { constructor(i) { this.i = i; } };
  for (const [key, value] of parts) {
    const own = columns.splice(0, value.split(MARK).length - 1), [column] = own, read = reader(value, own);
    const how = value === MARK ? { get() { return column[this.i]; } } : column ? { get() { return read(this.i); } } : { value: JSON.parse(value) };
    Object.defineProperty(shape.Line.prototype, key, { enumerable: true, ...how });
  }
}

// Reads a value with numbers in it.
function reader(value, columns) {
  const plain = value[0] === '"' && !value.includes('\\');
  const [first, ...rest] = (plain ? value.slice(1, -1) : value).split(MARK);
  const text = (i) => { let sum = first; for (let part = 0; part < rest.length; part++) sum += columns[part][i] + rest[part]; return sum; };
  return plain ? text : (i) => JSON.parse(text(i));
}

function readModel(events) {
  const header = events.shift();
  const model = {
    header, events, end: Math.max(header.duration, events.length ? events[events.length - 1].t : 0),
    members: new Map(), leases: new Map(), clients: new Map(), locks: new Map(), world: { bars: [], notes: [] },
    messages: [], violations: [], misses: [], responses: new Map(), leaseOfCall: new Map(),
  };
  for (const m of header.members) {
    model.members.set(m.id, {
      id: m.id, offset: m.offset, ppm: m.ppm, roles: [], bars: [], marks: [], commits: [], writings: [], skew: [[0, 0]], events: [],
    });
  }
  for (const e of events) take(model, e);
  finish(model);
  return model;
}

const byN = (model, n) => model.events[n - 1];

// The first thing that is wrong: a property that is broken, or else an expectation that is not met.
function firstWrong(model) {
  const [unmet] = model.misses;
  const of = (e) => Object.create(e, { property: { value: '' }, because: { value: e.because ?? [] } });
  return model.violations[0] ?? (unmet ? of(unmet) : null);
}

// When a failure happened. An expectation may be checked long after that, as when a client has lapsed.
const failedAt = (model, wrong) => Math.min(wrong.t, model.header.evidence?.at ?? wrong.t);

const lease = (model, id) => {
  const key = String(id);
  if (!model.leases.has(key)) {
    model.leases.set(key, { id: key, ttls: [], due: new Map(), told: [], calls: [], expired: [], events: [] });
  }
  return model.leases.get(key);
};

// Records the TTL that a lease has from this time on. An ID that is granted again may get another.
function noteTtl(of, t, millis) {
  if (of.ttls.at(-1)?.ttl !== millis * 1e6) of.ttls.push({ t, ttl: millis * 1e6 });
}

// The TTLs that a lease has during a period, or else its first.
function ttlsDuring({ ttls }, from, to) {
  const during = ttls.filter(({ t }, i) => (i === 0 || t <= to) && (ttls[i + 1]?.t ?? Infinity) > from);
  return during.map(({ ttl }) => ttl);
}

// A generated ID has up to 19 digits, so its lease is named after the client that asked for it.
const leaseName = (of) => of.client ? `${of.client}'s lease` : `lease ${of.id}`;

// A lock and an election of one name do not exclude each other.
const lockName = (e) => `${e.election ? 'election' : 'lock'} ${e.lock}`;

// Puts an event where it is drawn.
function take(model, e) {
  const { k, m } = e, member = m && model.members.get(m);
  if (member) member.events.push(e);
  if (k === 'ask' && e.lease != null) model.leaseOfCall.set(e.call, e.lease);
  for (const id of leasesOf(e)) lease(model, id).events.push(e);
  const open = model.open ??= { calls: new Map(), messages: new Map(), faults: new Map(), role: new Map(), commit: new Map(), term: new Map() };
  switch (k) {
    case 'ask': {
      const call = { from: e.t, to: null, op: e.op, outcome: null, member: e.m ?? e.to, ask: e, told: null };
      open.calls.set(e.call, call);
      if (e.lease != null) lease(model, e.lease).calls.push(call);
      break;
    }
    case 'told': case 'gave-up': {
      const call = open.calls.get(e.call);
      open.calls.delete(e.call);
      if (call) {
        call.to = e.t; call.told = e;
        call.outcome = e.k === 'gave-up' ? 'gave up' : e.ok ? 'ok' : e.why === 'unknown' ? 'unknown' : 'refused';
        if (call.ask.by === 'herd') countResponses(model, e.t, call.outcome === 'ok', 1);
        if (call.ask.lease == null && e.lease != null) {
          lease(model, e.lease).calls.push(call);
          if (e.ok && call.op.startsWith('grant')) lease(model, e.lease).client = call.ask.by;
        }
      }
      if (e.until != null) { const l = lease(model, e.lease); l.told.push([e.t, +e.until]); noteTtl(l, e.t, e.ttl); }
      break;
    }
    case 'guard': if (e.until != null) lease(model, e.lease).told.push([e.t, +e.until]); break;
    case 'lost': { const call = open.calls.get(e.call); if (call) call.lost = e; break; }
    case 'due': {
      const l = lease(model, e.lease);
      // A follower may lag, or replay an earlier grant.
      if (e.ttl && (e.at != null || !l.ttls.length)) noteTtl(l, e.t, e.ttl);
      if (!l.due.has(e.m)) l.due.set(e.m, []);
      const there = e.why !== 'end' && e.why !== 'down';
      l.due.get(e.m).push({ t: e.t, at: e.at == null ? null : +e.at, there, e });
      break;
    }
    case 'expire': for (const id of e.leases) lease(model, id).expired.push(e); member?.marks.push(e); break;
    case 'send': open.messages.set(e.id, e); break;
    case 'recv': case 'drop': {
      const sent = open.messages.get(e.id);
      if (sent) model.messages.push({ sent, end: e, lost: e.k === 'drop' });
      break;
    }
    case 'role': turn(model, open, e); break;
    case 'log': model.world.notes.push(e); break;
    case 'commit': open.commit.set(e.m, e); break;
    case 'disk': if (member) written(model, member, e); break;
    case 'in': if (e.kind === 'persisted' && open.commit.has(e.m)) {
      member.commits.push({ from: open.commit.get(e.m).t, to: e.t, e: open.commit.get(e.m) });
      open.commit.delete(e.m);
    } break;
    case 'fault': {
      if (!e.lasts) break;
      const bar = { from: e.t, to: null, what: e.what, members: e.members, e, over: null };
      open.faults.set(e.id, bar);
      const of = ['partition', 'block', 'delay', 'noise'].includes(e.what) ? [] : e.members;
      for (const id of of) model.members.get(id)?.bars.push(bar);
      if (!of.length) model.world.bars.push(bar);
      break;
    }
    case 'over': {
      const bar = open.faults.get(e.id);
      if (bar && e.why !== 'never') { bar.to = e.t; bar.over = e; open.faults.delete(e.id); }
      break;
    }
    case 'effect':
      (member?.marks ?? model.world.notes).push(e);
      // A pause has no `over`: it ends when its process resumes or exits.
      if (e.what === 'pause') member.bars.push({ from: e.t, to: null, what: 'pause', e });
      break;
    case 'process':
      member?.marks.push(e);
      if (e.what === 'resumed' || e.what === 'down') for (const bar of member.bars) if (bar.what === 'pause') bar.to ??= e.t;
      if (['down', 'power-lost', 'stopped', 'failed'].includes(e.what)) band(model, open, e.m, e.t, 'down');
      else if (e.what === 'opened') band(model, open, e.m, e.t, 'running');
      break;
    case 'clock': {
      const c = member;
      const shown = +e.shown - c.offset - e.t;
      const last = c.skew[c.skew.length - 1];
      c.skew.push([e.t, last[1] + (c.rate ?? c.ppm) * (e.t - last[0]) / 1e6], [e.t, shown]);
      c.rate = e.ppm;
      c.marks.push(e);
      break;
    }
    case 'deviate': member.marks.push(e); break;
    case 'judge': {
      // A deviation is judged at the end, and belongs to where it was. The fields of an event are inherited.
      const at = e.property === 'SPEC' && byN(model, e.c);
      model.violations.push(at ? Object.create(e, { n: { value: at.n }, t: { value: at.t } }) : e);
      break;
    }
    case 'client':
      if (!model.clients.has(e.by)) model.clients.set(e.by, []);
      model.clients.get(e.by).push(e);
      break;
    case 'hold': {
      if (!model.locks.has(lockName(e))) model.locks.set(lockName(e), []);
      const holds = model.locks.get(lockName(e));
      if (e.held) holds.push({ from: e.t, to: model.end, e });
      else holds.findLast((hold) => hold.e.token === e.token).to = e.t;
      break;
    }
    case 'expect':
      if (e.met) break;
      model.misses.push(e);
      EXPECTED.set(e.n, model.header.misses?.find((miss) => miss.line === (e.line ?? 0) && miss.found.startsWith(e.found))?.expected);
      break;
    case 'bin':
      for (const [what, count] of Object.entries(e.herd == null ? {} : e.counts)) {
        if (/^(told|gave up|unacknowledged) /.test(what)) countResponses(model, e.t, /^told \S+ ok$/.test(what), count);
      }
      break;
  }
}

// Adds outcomes of the client groups' requests to those of their second.
function countResponses(model, t, isOk, count) {
  const second = Math.floor(t / SECOND);
  if (!model.responses.has(second)) model.responses.set(second, { t: second * SECOND, ok: 0, bad: 0 });
  model.responses.get(second)[isOk ? 'ok' : 'bad'] += count;
}

// Whether a lease belongs to a client group.
const isOfHerd = (model, id) => model.header.herds.some((herd) => BigInt(id) >= BigInt(herd.first) && BigInt(id) < BigInt(herd.first) + BigInt(herd.leases));

// Whether the page has the events of a lease, and not only counts.
const hasEventsOf = (model, id) => model.header.detail.all || !isOfHerd(model, id) || model.header.detail.leases.map(String).includes(String(id));

// As `leasesOf`, with the lease of the event's call, or of its client in a group.
function leasesBehind(model, e) {
  const ofClient = e.k === 'client' ? /\/(-?\d+)$/.exec(e.by)?.[1] : null;
  const id = model.leaseOfCall.get(e.call) ?? ofClient;
  return id == null ? leasesOf(e) : [id, ...leasesOf(e)];
}

// What a disk does, by the commit that it does it for. A commit has parts, which end with a sync each; what was
// not synced when the power went has a fate.
function written(model, member, e) {
  if (['kept', 'dropped', 'torn'].includes(e.op)) { const write = byN(model, e.c); if (write) write.fate = e.op; return; }
  let of = member.writings[member.writings.length - 1];
  if (!of || of.tx !== e.tx || of.cut) {
    of = { tx: e.tx, index: e.index, t: e.t, done: [], parts: 0, cut: null };
    member.writings.push(of);
  }
  if (e.op === 'cut') of.cut = e; else of.done.push(e);
  if (e.op === 'sync') of.parts += 1;
}

function turn(model, open, e) {
  if (e.role === 'leader') {
    open.term.set(e.m, e.term);
    // A log may repeat the role to a primary, which stays one until it is demoted.
    band(model, open, e.m, e.t, open.role.get(e.m)?.role === 'primary' ? 'primary' : 'leader', e.term);
  } else if (e.role === 'primary') band(model, open, e.m, e.t, 'primary', open.term.get(e.m));
  else if (e.role === 'demoted') band(model, open, e.m, e.t, 'follower');
  else band(model, open, e.m, e.t, 'follower', null, e.leader);
}

function band(model, open, m, t, role, term = null, leader = null) {
  const last = open.role.get(m);
  if (last && last.role === role && last.term === term && last.leader === leader) return;
  if (last) { last.to = t; }
  const next = { from: t, to: null, role, term, leader };
  open.role.set(m, next);
  model.members.get(m)?.roles.push(next);
}

function finish(model) {
  for (const member of model.members.values()) {
    for (const r of member.roles) r.to ??= model.end;
    for (const b of member.bars) b.last = b.to ?? model.end;
    // Where inputs were only counted, nobody knows when a commit was durable.
    const { detail } = model.header, known = detail.all || detail.members.includes(member.id);
    for (const [m, e] of model.open.commit) if (m === member.id && known) member.commits.push({ from: e.t, to: model.end, e });
    const last = member.skew[member.skew.length - 1];
    member.skew.push([model.end, last[1] + (member.rate ?? member.ppm) * (model.end - last[0]) / 1e6]);
  }
  for (const b of model.world.bars) b.last = b.to ?? model.end;
  delete model.open;
}

// The leases that an event is about.
function leasesOf(e) {
  if (e.leases) return e.leases;
  if (e.k === 'commit') return [...new Set([...e.put, ...e.del])];
  return e.lease != null ? [e.lease] : [];
}

const PROCESS = { down: 'its process has ended', 'power-lost': 'power lost', unreadable: 'its store cannot be read' };

// The displayed names of the kinds whose JSON names are not the standard terms.
const KIND_NAMES = { ask: 'request', told: 'response', 'gave-up': 'timeout', guard: 'keep-alive', in: 'input', out: 'output', confirm: 'read-index',
  propose: 'proposal', agreed: 'log-commit', due: 'deadline', over: 'fault-end', deviate: 'deviation', judge: 'violation', bin: 'summary' };
const kindOf = (e) => (e.deferred ? 'defer' : KIND_NAMES[e.k] ?? e.k);

// An event in words, also where the trace has none for it.
function words(e) {
  switch (e.k) {
    case 'judge': return e.what.replace(/(?:; rule(: .*))?$/, (_, rule) => `; violates ${e.title} (${e.property})${rule ?? ''}`);
    case 'deviate': return `first deviation: ${e.what.replace(/; rule: .*$/, '')}`;
    case 'ask': return `request${e.to ? ' to member ' + e.to : ''}: ${e.w ?? e.op + (e.lease != null ? ' lease ' + e.lease : '')}`;
    case 'told': return `response: ${e.w ?? `${e.op} lease ${e.lease}: ${e.why}`}`;
    case 'gave-up': return `times out: ${e.w ?? e.op}`;
    case 'lost': return e.w ?? `the ${e.what} is lost in transit`;
    case 'due': return e.why === 'end' || e.why === 'down' ? `lease ${e.lease}: ${e.why === 'end' ? 'is gone' : 'its process ended'}`
      : e.at == null ? `lease ${e.lease} exists${e.own == null ? '' : '; its clock stands still'}` : `lease ${e.lease}: ${seconds(+e.at - e.t)} s left (${e.why})`;
    case 'expect': return EXPECTED.get(e.n) ? `expected ${EXPECTED.get(e.n)}, but ${e.found}` : `${e.met ? 'as expected' : 'not as expected'}: ${e.found}`;
    case 'fault': return `fault ${e.what} injected${e.until ? ' until ' + seconds(+e.until) : e.lasts ? ' indefinitely' : ''}`;
    case 'over': return e.w ?? (e.why === 'never' ? 'a fault never ends' : `a fault is over (${e.why})`);
    case 'agreed': return `the log commits #${e.index}: ${e.op}${e.leases.length ? ' lease ' + e.leases.join(', ') : ''}: ${e.effect === 'fenced' ? 'of an earlier term, so it must have no effect' : e.effect}`;
    case 'hold': return `${e.by} ${e.held ? 'holds' : 'no longer holds'} ${lockName(e)} with token ${e.token}`;
    case 'send': return `sends member ${e.to} a message`;
    case 'drop': return `a message is lost (${e.why})`;
    case 'clock': return `its clock reads ${seconds(+e.shown)} s, ${e.ppm} ppm`;
    case 'role': return e.w ?? e.role;
    case 'process': return e.w ?? PROCESS[e.what] ?? e.what;
    case 'disk': if (e.op === 'sync' && e.index != null) return `${e.w ?? e.what}; part ${e.part} of commit #${e.index} is durable`;
      return `${e.w ?? e.what}${e.index == null ? '' : ` (commit #${e.index}, part ${e.part})`}${e.w || e.torn == null ? '' : `; of its writes ${e.kept} kept, ${e.dropped} dropped, ${e.torn} torn`}`;
    case 'bin': return Object.entries(e.counts).map(([what, count]) => `${count} ${what}`).join(', ');
    default: return e.w ?? [kindOf(e), e.kind, e.what].filter(Boolean).join(' ');
  }
}

// The causes of an event, the first one first: back to who asked for it, or to where it began.
function chain(model, e) {
  const chain = [];
  for (; e; e = e.k !== 'ask' && e.c && byN(model, e.c)) chain.unshift(e);
  return chain;
}

// When a fault ends that has not ended yet.
const ending = (bar) => bar.to != null ? '' : bar.e.until ? `, until ${seconds(+bar.e.until)}` : bar.e.lasts ? ', indefinitely' : '';
