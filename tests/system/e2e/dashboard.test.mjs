// The dashboard of one machine with a simulated GPU.
import assert from 'node:assert/strict';
import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';

import { startBrowser, takePicture } from './browser.mjs';
import { Daemon } from './daemon.mjs';
import { assertAccessible, findRow, press } from './interface.mjs';
import { startKernel } from './kernel.mjs';

const MARKUP = '<img src=x> & "quotes".ipynb';
const daemon = new Daemon();
let browser;
let page;
let waiter;
let waitingCell;

/** Runs in the page. Axes and labels are grey. */
function hasBar(canvas) {
  const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
  return data.some((red, i) => i % 4 === 0 && data[i + 3] > 200 && Math.abs(red - data[i + 2]) > 50);
}

before(async () => {
  await daemon.start('--simulated-devices', '1', '--carbon', '400', '--preload', '');
  const holder = await startKernel(daemon, MARKUP);
  waiter = await startKernel(daemon, 'waiter.ipynb');
  await waiter.run('%%reitos gpu=1\nx = 1');
  await holder.run('%reitos hold 30m gpu=1');
  browser = await startBrowser(daemon, 'reitos');
  page = browser.page;
});

afterEach(context => takePicture(page, context));

after(async () => {
  await browser?.close();
  await daemon.stop();
});

test('the timeline shows past and present holders, with names as text', async () => {
  await findRow(page, 'GPUs', MARKUP).getByText('held between cells').waitFor();
  for (const holder of [MARKUP, 'waiter.ipynb']) await page.locator('.legend li', { hasText: holder }).waitFor();
  await page.waitForFunction(hasBar, await page.locator('.timeline canvas').elementHandle());
  assert.equal(await page.locator('img').count(), 0);
});

test('the queue updates by itself and gives the reason', async () => {
  await page.getByText('No cell is waiting').waitFor();
  waitingCell = waiter.run('%%reitos gpu=1\nx = 2');
  await findRow(page, 'Queue', 'waiter.ipynb').getByText(/Waiting for gpu=1.*held by <img/s).waitFor();
});

test('the dashboard is accessible in both themes', async () => {
  for (const colorScheme of ['dark', 'light']) {
    await page.emulateMedia({ colorScheme });
    await assertAccessible(page, 'html');
  }
});

test('stopping the holder lets the waiting cell run', async () => {
  await page.getByLabel('Filter kernels').fill('QUOTES');
  await page.getByText('1 kernel', { exact: true }).waitFor();
  await press(findRow(page, 'Kernels', MARKUP), 'Stop');
  await assertAccessible(page, 'dialog');
  await press(page.getByRole('dialog'), 'Stop');
  await waitingCell;
  await page.getByText('0 kernels').waitFor();
  await findRow(page, 'GPUs', 'available').waitFor();
});

test('savings are those that the API reports', async () => {
  const reply = page.waitForResponse(/savings\?days=30/);
  await press(page, '30 days');
  const { saved, footprint, device_hours: held } = await (await reply).json();
  for (const [label, value] of [['GPU-hours held', held], ['Energy saved', 1000 * saved.kwh],
    ['Energy used', 1000 * footprint.kwh], ['CO₂e emitted', footprint.co2e_grams]]) {
    await page.waitForFunction(([{ textContent: text }, wanted]) =>
      Math.abs(parseFloat(text) / (text.includes(' m') ? 1000 : 1) / wanted - 1) < 0.06,
    [await page.locator('.figures div', { hasText: label }).locator('strong').elementHandle(), value]);
  }
  await page.getByText('Includes SIMULATED GPUs').waitFor();
});

test('the plots show released GPU time and work that did not run again', async () => {
  const log = (hoursAgo, entry) => {
    const end = new Date(Date.now() - hoursAgo * 3600e3).toISOString();
    const name = entry.footprint ? 'footprint' : `${end.slice(0, 7)}.jsonl`;
    appendFileSync(join(daemon.home, 'data/usage', name), `${JSON.stringify({ end, kernel: 'old', path: MARKUP, ...entry })}\n`);
  };
  for (const hoursAgo of [60, 51]) log(hoursAgo, { count: 1, devices: 2, held: 3600, run: 3600 });
  log(30, { footprint: { continued: 1, spared_s: 10800 } });
  await press(page, '7 days');
  for (const [name, total, bars] of [['GPU time released by idle kernels', '16 h', /^16 h until /],
    ['Work that did not run again', '3 h in 1 continuation', /^3 h until [^,]+$/]]) {
    const plot = page.getByRole('figure', { name });
    await plot.getByText(total, { exact: true }).waitFor();
    await plot.getByText(/^Against /).waitFor();
    await page.waitForFunction(hasBar, await plot.getByRole('img', { name: bars }).elementHandle());
  }
  await assertAccessible(page, 'html');
  await page.locator('.plots').scrollIntoViewIfNeeded();
});

test('the dashboard logs no errors, and reports a lost server', async () => {
  assert.deepEqual([...browser.errors, ...browser.consoleErrors], []);
  await daemon.stop();
  await page.getByRole('alert').filter({ hasText: 'This page is out of date' }).waitFor();
});
