// Keeps incrementing a counter in the session, and compares it with the responses. It never retries.

const INTERVAL_MS = 100;

// Tabs share the session, so each page has a counter of its own.
const [counter] = crypto.getRandomValues(new Uint32Array(1));
const responsesByHost = new Map();
let count = 0;
let succeeded = 0;
let failed = 0;
let longestPauseMs = 0;
// A pause starts with a request, not with the previous response, because browsers delay the timers
// of background tabs. It ends with the next success.
let waitingSince = null;

// Returns the new count, or null if the request failed.
async function incrementCounter() {
  try {
    const response = await fetch(`/count.php?counter=${counter}`, { method: 'POST' });
    if (!response.ok) throw new Error(`HTTP ${response.status}`);
    const result = await response.json();
    responsesByHost.set(result.host, (responsesByHost.get(result.host) ?? 0) + 1);
    succeeded++;
    return result.count;
  } catch {
    failed++;
    return null;
  }
}

function describeAccuracy() {
  if (waitingSince !== null) return { style: 'bad', text: 'Requests are failing. Are two servers running?' };
  if (count === succeeded) return { style: 'good', text: 'The count is exact.' };
  const excess = count - succeeded;
  const isExplainedByFailures = excess > 0 && excess <= failed;
  if (isExplainedByFailures) return { style: '', text: `Includes ${excess} of the failed requests.` };
  return { style: 'bad', text: `Expected ${succeeded}. Reload if you have restarted the demo.` };
}

function renderCounter() {
  const accuracy = describeAccuracy();
  const hosts = [...responsesByHost].map(([host, responses]) => `${host} answered ${responses}`);
  document.getElementById('counter').className = `card ${accuracy.style}`;
  document.getElementById('count').textContent = count;
  document.getElementById('failed').textContent = failed;
  document.getElementById('pause').textContent = `${Math.round(longestPauseMs)} ms`;
  document.getElementById('accuracy').textContent = accuracy.text;
  document.getElementById('hosts').textContent = hosts.sort().join(', ');
}

for (;;) {
  waitingSince ??= performance.now();
  // nginx alternates between the hosts, so two requests make them compete for the lock. The first
  // request goes alone, to get the cookie. So does the second, or every reload would reach web1.
  const requests = Array.from({ length: succeeded < 2 ? 1 : 2 }, incrementCounter);
  const counts = (await Promise.all(requests)).filter((result) => result !== null);
  longestPauseMs = Math.max(longestPauseMs, performance.now() - waitingSince);
  if (counts.length > 0) {
    count = Math.max(...counts);
    waitingSince = null;
  }
  renderCounter();
  await new Promise((resolve) => setTimeout(resolve, INTERVAL_MS));
}
