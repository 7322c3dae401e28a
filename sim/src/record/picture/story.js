// What led to a violation, told beside the lanes. It is in the order of time: what lasts, the last time that it
// went well, what turned then, this time, and what was judged.

// So many events are told at first: what a window shows without scrolling.
const most = () => (innerHeight < 800 ? 9 : 12);

// What turns the course of things.
const isTurn = (e) => ['role', 'log', 'process', 'effect', 'over', 'clock', 'lost', 'deviate'].includes(e.k) && !(e.role === 'follower' && e.leader == null)
  || e.k === 'ask' && (e.op === 'promote' || e.op === 'demote') || isCut(e);
const isCut = (e) => e.k === 'disk' && e.op === 'cut';
// Whether it only follows from what came just before: without power a machine is down, and so is its process.
const isSaid = (model, e) => {
  const before = byN(model, e.n - 1);
  return e.k === 'process' && before?.t === e.t && before.m === e.m && (isCut(before) || before.k === 'process');
};

// Sections of steps; a step is an event, or some text. Not all is told at first.
function tell(model, v, whole) {
  const tale = v.m && v.property.startsWith('S4') ? ofStore(model, v) : v.lease != null ? ofCalls(model, v)
    : !v.m && model.clients.size ? ofClients(model, v) : ofMember(model, v);
  const { good, bad, start, begins, last } = tale;
  const told = new Map();
  const add = (events, weight, kind) => { for (const e of events) if (e && e.n < v.n && !told.has(e.n)) told.set(e.n, { e, weight, kind }); };
  const bears = (e) => e && e.t >= start && e.k !== 'fault' && tale.bears(e) && !isSaid(model, e);
  const turns = model.events.filter((e) => isTurn(e) && bears(e));
  // Who asked is what all the rest is about.
  add(bad.slice(0, 1), 5); add(bad, 4); add(chain(model, v).filter(bears).slice(-4), 4); add([good[0], good[good.length - 1]], 3);
  add(turns.filter((e) => e.role !== 'follower'), 3, 'turn');
  add(v.because.map((n) => byN(model, n)).filter(bears), 2);
  add(turns, 1, 'turn');
  add(good, 1);
  let steps = [...told.values()].sort((a, b) => a.e.n - b.e.n);
  if (!whole) steps = shorten(steps);
  const ended = good[good.length - 1]?.n ?? -1;
  const lasts = lasting(model, start, v.t).map((text) => ({ text, kind: 'turn' }));
  const now = steps.filter(({ e }) => e.n >= begins);
  // Behind the last that came of it.
  if (tale.missing) now.splice(now.findLastIndex(({ e }) => bad.includes(e)) + 1, 0, { text: tale.missing, kind: 'missing' });
  return [
    { title: 'active faults', steps: lasts },
    { title: last, steps: steps.filter(({ e }) => e.n <= ended) },
    { title: 'then', steps: steps.filter(({ e }) => e.n > ended && e.n < begins) },
    { title: 'this time', steps: now },
    { title: 'violation', steps: [{ e: v, kind: 'bad' }] },
  ].filter((section) => section.steps.length);
}

// Leaves out what weighs least, the earliest first.
function shorten(steps) {
  const least = [...steps].sort((a, b) => a.weight - b.weight || a.e.n - b.e.n);
  const out = new Set(least.slice(0, Math.max(0, steps.length - most())));
  return steps.filter((step) => !out.has(step));
}

// Of a lease: the call that it is about, open or answered last, and the last one like it that went well.
function ofCalls(model, v) {
  const of = model.leases.get(String(v.lease)), calls = of.calls.filter((c) => c.from <= v.t);
  const missed = v.property.startsWith('L') || v.property === 'S9d' ? calls.find((c) => c.to == null && c.outcome !== 'ok') : null;
  const call = missed ?? calls.findLast((c) => c.member === v.m) ?? calls[calls.length - 1];
  const well = calls.filter((c) => call && c !== call && c.outcome === 'ok' && c.told.n < call.ask.n).reverse();
  const before = well.find((c) => c.op === call.op) ?? well[0];
  const good = before ? chain(model, before.told) : [], bad = call ? chain(model, call.told ?? lastOf(model, call)) : [];
  const start = before?.to ?? Math.max(0, v.t - 5 * SECOND), took = before && `${((before.to - before.from) / 1e6).toFixed(0)} ms`;
  const same = before?.op === call?.op, has = new Set(bad.map((e) => e.k));
  const miss = before && same && !call.told && good.map((e) => e.k).find((k) => !has.has(k));
  return {
    good, bad, start, begins: call?.ask.n ?? Infinity,
    last: before && (same ? `last success (${call.op}, ${took})` : `before, a ${before.op} succeeded (${took})`),
    missing: miss && `missing: ${MISSING[miss] ?? miss} (the last time after ${took})`,
    bears: (e) => isCut(e) || e.k !== 'disk' && (e.k !== 'commit' || leasesOf(e).some((id) => String(id) === of.id)),
  };
}

// Of a store: its last commit, part by part, and the last one before it that became durable.
function ofStore(model, v) {
  const commits = model.events.filter((e) => e.k === 'commit' && e.m === v.m && e.n < v.n);
  const writings = model.members.get(v.m)?.writings ?? [];
  const partsOf = (commit) => commit && writings.find((w) => w.tx === commit.tx);
  const commit = commits.pop(), now = partsOf(commit);
  const does = (e) => e && byN(model, e.c)?.op;
  const well = commits.reverse().filter((e) => { const w = partsOf(e); return w && !w.cut && w.parts; });
  const before = well.find((e) => does(e) === does(commit)) ?? well[0];
  const then = partsOf(before);
  const syncs = (w) => w?.done.filter((e) => e.op === 'sync') ?? [];
  // What the commit has of the lease that is wrong, or else what led to it.
  const applied = v.lease != null && model.leases.get(String(v.lease)).events.filter((e) => e.k === 'apply' && e.m === v.m && e.n < v.n);
  const asked = applied?.length ? [...applied.slice(-4), commit] : chain(model, commit).filter((e) => ['ask', 'apply', 'commit'].includes(e.k));
  const bad = [...asked, ...syncs(now), now?.cut].filter(Boolean);
  const parts = then?.parts ?? 0, inParts = `${parts} ${parts === 1 ? 'part' : 'parts'}`, same = before && does(before) === does(commit);
  return {
    good: before ? [before, ...syncs(then).slice(-1)] : [], bad,
    start: before?.t ?? Math.max(0, v.t - 5 * SECOND), begins: bad[0]?.n ?? Infinity,
    last: before && (same ? `last success (${does(commit)}, ${inParts})` : `before, another commit succeeded (${inParts})`),
    missing: now?.cut && now.parts !== parts && `power was lost after ${now.parts} parts; the last time there were ${parts}`,
    bears: (e) => (!e.m || e.m === v.m) && ['process', 'effect', 'role', 'log', 'commit', 'clock', 'deviate'].includes(e.k),
  };
}

// Of an application: the last faults and acquires of its clients, and what each did last.
function ofClients(model, v) {
  const all = model.events.filter((e) => e.k === 'client' && e.n < v.n);
  const last = (what) => all.filter((e) => e.what === what).slice(-2);
  const latest = [...model.clients.values()].map((events) => events.findLast((e) => e.n < v.n)).filter(Boolean);
  const bad = [...last('fault'), ...last('acquire'), ...latest, ...all.slice(-3)].sort((a, b) => a.n - b.n);
  return { good: [], bad, start: bad[0]?.t ?? 0, begins: 0, bears: (e) => ['client', 'effect', 'log'].includes(e.k) };
}

// Of a member, or of nobody: what was written as the causes.
function ofMember(model, v) {
  const bad = v.because.map((n) => byN(model, n)).filter((e) => e && e.k !== 'fault' && (!v.m || !e.m || e.m === v.m)).slice(-6);
  const start = bad[0]?.t ?? Math.max(0, v.t - 5 * SECOND);
  return { good: [], bad, start, begins: bad[0]?.n ?? 0, last: '', missing: null, bears: (e) => (!v.m || !e.m || e.m === v.m) && e.k !== 'disk' };
}

const MISSING = { in: 'the member receives the request', propose: 'the member proposes it', agreed: 'the log commits it', apply: 'the member applies it', commit: 'the member commits it', out: 'the member responds', told: 'the client receives the response', confirm: 'the member confirms its leadership' };

// The last event that came of a call which has no end.
function lastOf(model, call) {
  let last = call.ask;
  for (let i = call.ask.n; i < model.events.length; i++) {
    const e = model.events[i];
    if (e.call === call.ask.call && e.k !== 'judge' || e.c === last.n && ['propose', 'agreed', 'apply', 'confirm'].includes(e.k)) last = e;
  }
  return last;
}

// What was so before a moment and still is at another one.
function lasting(model, since, until) {
  const text = [];
  const bars = [...model.world.bars, ...[...model.members.values()].flatMap((m) => m.bars)];
  for (const b of new Set(bars)) {
    if (b.from <= since && b.last >= until) {
      const of = b.members.length ? ` (member ${b.members.join(', ')})` : '';
      text.push(`since ${seconds(b.from)}: ${b.what}${of}${ending(b)}`);
    }
  }
  for (const m of model.members.values()) {
    for (const r of m.roles) if (r.role === 'down' && r.from <= since && r.to >= until) text.push(`since ${seconds(r.from)}: member ${m.id} is down`);
  }
  return text;
}

// An event in a word or two, for below its number.
function briefly(e) {
  switch (e.k) {
    case 'ask': return `request: ${e.op}`;
    case 'told': return e.ok ? 'response: ok' : 'response: error';
    case 'in': return e.kind === 'request' ? 'received' : e.kind;
    case 'out': return e.kind === 'answer' ? 'responds' : e.kind;
    case 'agreed': return `log commit #${e.index}`;
    case 'apply': return `applies #${e.index}`;
    case 'commit': return `commit #${e.index}`;
    case 'disk': return e.op === 'sync' ? `part ${e.part} synced` : e.op === 'cut' ? 'power cut' : e.op;
    case 'judge': return `${e.title} violated`;
    case 'client': return `${e.by}: ${e.what}`;
    case 'role': return e.role;
    case 'due': return e.why === 'end' ? 'is gone' : 'time left';
    case 'process': case 'effect': case 'log': return e.what;
    default: return kindOf(e);
  }
}
