// Progressive enhancement: submits forms in the background and updates the results in place.
'use strict';

// Returns the page that results from a form, or throws the reason why there is none.
async function submit(form) {
  const response = await fetch(form.action, { method: 'POST', body: new URLSearchParams(new FormData(form)) })
    .catch(() => { throw new Error('The demo is not responding. Check that "make run" is still running.'); });
  const text = await response.text();
  if (response.ok) return new DOMParser().parseFromString(text, 'text/html');
  const isExplained = response.headers.get('Content-Type')?.startsWith('text/plain');
  throw new Error(isExplained ? text : `The request failed with status ${response.status}. See the output of the demo.`);
}

document.addEventListener('submit', async (event) => {
  const form = event.target;
  event.preventDefault();
  const button = form.querySelector('button');
  const label = button.textContent;
  button.textContent = form.dataset.pending;
  button.disabled = true;
  form.querySelector('.error')?.remove();

  try {
    const page = await submit(form);
    const card = form.closest('.card[id]');
    for (const selector of card ? ['.stats', `#${card.id}`] : ['main']) {
      document.querySelector(selector).replaceWith(document.adoptNode(page.querySelector(selector)));
    }
    document.querySelector(card ? `#${card.id} button` : `#${button.id || 'send'}`).focus();
  } catch (error) {
    form.append(Object.assign(document.createElement('p'), { className: 'error', role: 'alert', textContent: error.message }));
    button.textContent = label;
    button.disabled = false;
  }
});
