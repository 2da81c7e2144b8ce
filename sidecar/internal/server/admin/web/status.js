// Keeps the status page up to date. Without JavaScript, a reload of the page does.
'use strict';

const pause = document.getElementById('pause');
const stale = document.getElementById('stale');
let paused = false;
document.getElementById('updates').hidden = false;
pause.addEventListener('click', () => {
  paused = !paused;
  pause.textContent = paused ? 'Continue updates' : 'Pause updates';
});

// Replaces a part of the page, and keeps the focus.
function replace(part, fresh) {
  const focused = part.contains(document.activeElement) ? document.activeElement : null;
  part.innerHTML = fresh.innerHTML;
  if (focused) {
    (document.getElementById(focused.id) || part).focus({ preventScroll: true });
  }
}

async function update() {
  const answer = await fetch('/', { signal: AbortSignal.timeout(10000) });
  if (!answer.ok) {
    throw new Error(`status ${answer.status}`);
  }
  const page = new DOMParser().parseFromString(await answer.text(), 'text/html');
  for (const part of document.querySelectorAll('[data-live]')) {
    const fresh = page.getElementById(part.id);
    if (fresh && fresh.innerHTML !== part.innerHTML) {
      replace(part, fresh);
    }
  }
}

async function keepUpdating() {
  const isReading = document.hidden || !getSelection().isCollapsed;
  if (!isReading && !paused) {
    try {
      await update();
      stale.textContent = '';
    } catch {
      stale.textContent = 'The daemon does not answer. These are old figures.';
    }
  }
  setTimeout(keepUpdating, 2000);
}
setTimeout(keepUpdating, 2000);
