// The story beside the lanes. It lists the evidence that the simulator has selected (record/evidence), as the report does.

// The number of steps that a window shows without scrolling.
const most = () => (innerHeight < 800 ? 9 : 12);

// Returns the sections of the story. A step has an event, or a time and a text. Unless `whole` is set, only as many
// steps as fit are listed.
function tell(model, violation, whole) {
  // A page that is drawn from a bare events file has only the causes of the failure.
  const { rows, notes } = model.header.evidence ?? { rows: violation.because.map((n) => ({ n })), notes: [] };
  const step = ({ n, t, m, text, cause, turn }) => ({ e: n == null ? null : byN(model, n), t, m, text, cause, kind: turn ? 'turn' : '' });
  const steps = rows.filter(({ n }) => n !== violation.n).map(step);
  return [
    { title: 'evidence', steps: whole ? steps : shortened(steps.filter(({ e }) => e)) },
    { title: 'at the failure', steps: notes.map((text) => ({ text, kind: 'missing' })) },
    { title: 'violation', steps: [{ e: violation, kind: 'bad' }] },
  ].filter((section) => section.steps.length);
}

// The last steps that fit. Causes, faults and role changes take precedence over the rest.
function shortened(steps) {
  const isKey = (step) => step.cause || step.kind === 'turn';
  const kept = [...steps.filter((step) => !isKey(step)), ...steps.filter(isKey)].slice(-most());
  return steps.filter((step) => kept.includes(step));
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
    case 'commit': return `${kindOf(e)} #${e.index}`;
    case 'disk': return e.op === 'sync' ? `part ${e.part} synced` : e.op === 'cut' ? 'power cut' : e.op;
    case 'judge': return `${e.title} violated`;
    case 'client': return e.what === 'operation' ? e.w.slice(e.by.length + 2).slice(0, 32) : `${e.by}: ${e.what}`;
    case 'role': return e.role;
    case 'due': return e.why === 'end' ? 'is gone' : 'time left';
    case 'process': case 'effect': case 'log': return e.what;
    default: return kindOf(e);
  }
}
