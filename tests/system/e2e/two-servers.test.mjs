// Two servers on one host, as behind two SSH tunnels, in one browser, which shares their cookies.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';

import { menu, notebook, startBrowser, waitForKernel } from './browser.mjs';
import { Daemon } from './daemon.mjs';

const first = new Daemon();
const second = new Daemon();
const path = 'lab/tree/notes.ipynb';
let browser;

async function typeAndSave(page, daemon, text) {
  await page.bringToFront();
  await page.locator('.jp-Notebook .jp-Cell .cm-content').first().click();
  await page.keyboard.type(text);
  const saved = page.waitForResponse(reply =>
    reply.request().method() === 'PUT' && reply.url().includes('api/contents/notes.ipynb'));
  await menu(page, 'File', /^Save Notebook$/);
  assert.equal((await saved).status(), 200);
  assert.ok(readFileSync(join(daemon.root, 'notes.ipynb'), 'utf8').includes(text));
}

before(async () => {
  for (const daemon of [first, second]) {
    writeFileSync(join(daemon.root, 'notes.ipynb'), notebook('# '));
    await daemon.start('--spares', '0');
  }
  browser = await startBrowser(first, path);
  await waitForKernel(browser.page);
});

after(async () => {
  await browser?.close();
  await Promise.all([first.stop(), second.stop()]);
});

test('both servers save, and the first still does after a logout from the second', async () => {
  const tab = await browser.page.context().newPage();
  tab.setDefaultTimeout(120000);
  await tab.goto(`${second.url}${path}?token=${second.token}`);
  await waitForKernel(tab);
  await typeAndSave(browser.page, first, 'alpha');
  await typeAndSave(tab, second, 'beta');
  await tab.goto(`${second.url}logout`);
  await typeAndSave(browser.page, first, 'gamma');
});
