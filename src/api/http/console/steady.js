// Keeps the headline from flapping while a measured latency is near its limit, as on a busy disk.

/** The findings that compare a latency with a limit, in the order in which they are shown. */
const LATENCIES = ['slow_disk', 'slow_link'];
const REPORTS_UNTIL_SHOWN = 3;
const HOLD_MS = 30000;

const isLatency = ({code, severity}) => severity === 'warning' && LATENCIES.includes(code);

/** The first sentence of the summary, worded as in `Diagnosis::of`. */
function headline(troubles) {
  if (troubles.length === 0) return 'Healthy.';
  if (troubles.every(({code}) => code === 'stranger')) return `Serves, but ${troubles[0].title}.`;
  return `Not healthy: ${troubles[0].title}${troubles.length > 1 ? ` (and ${troubles.length - 1} more)` : ''}.`;
}

/** Returns a filter for successive diagnoses. It delays and holds only findings about latency. */
export function steadier() {
  const recent = new Map();
  let isFirst = true;
  return (diagnosis, nowMs) => {
    for (const [key, {atMs}] of recent) if (nowMs - atMs >= HOLD_MS) recent.delete(key);
    for (const finding of diagnosis.findings.filter(isLatency)) {
      const key = `${finding.code} ${finding.nodes}`;
      // A page that has just been opened has no earlier headline to keep.
      const reports = isFirst ? REPORTS_UNTIL_SHOWN : (recent.get(key)?.reports ?? 0) + 1;
      recent.set(key, {finding, reports, atMs: nowMs});
    }
    isFirst = false;
    if (recent.size === 0) return diagnosis;

    const withAge = ({finding, atMs}) => (atMs === nowMs ? finding
      : {...finding, detail: `last reported ${Math.ceil((nowMs - atMs) / 1000)} s ago: ${finding.detail}`});
    const held = [...recent.values()].filter(({reports}) => reports >= REPORTS_UNTIL_SHOWN).map(withAge);
    held.sort((a, b) => LATENCIES.indexOf(a.code) - LATENCIES.indexOf(b.code));
    const notes = diagnosis.findings.filter(({severity}) => severity === 'note');
    const troubles = [...diagnosis.findings.filter((it) => !isLatency(it) && !notes.includes(it)), ...held];
    const summary = [headline(troubles), ...diagnosis.summary.split(/(?<=\.) /).slice(1)].join(' ');
    return {...diagnosis, healthy: troubles.length === 0, findings: [...troubles, ...notes], summary};
  };
}
