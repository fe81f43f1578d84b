// The extension and the dashboard under an unmodified Jupyter Server with a base URL.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';

import { notebook, startBrowser, takePicture, waitForKernel } from '../browser.mjs';
import { until } from '../daemon.mjs';
import { assertAccessible, deleteHistory, dockPalette, findRow, interruptMirror, Lab, press, replaceKernel } from '../interface.mjs';
import { blockUntil } from '../kernel.mjs';
import { ASKING_CELL, checkReload } from '../reload.mjs';
import { startFixture } from './python-fixture.mjs';

let fixture;
let server;
let browser;
let lab;

before(async () => {
  fixture = await startFixture('tests/system/e2e/extended/stock_lab.py');
  [server] = fixture.servers;
  writeFileSync(join(server.root, 'stock.ipynb'), notebook('x = 1', 'print("x is", x)', '').replace('python3', 'reitos-python3'));
  writeFileSync(join(server.root, 'seven.ipynb'), notebook('weights = [0.5] * 1000; rate = 0.01').replace('python3', 'reitos-python3'));
  await dockPalette(server);
  browser = await startBrowser(server, 'lab/tree/stock.ipynb');
  lab = new Lab(browser.page);
  await lab.indicator('Nothing to save').waitFor();
  await waitForKernel(lab.page);
});

afterEach(context => takePicture(lab?.page, context));

after(async () => {
  await browser?.close();
  await fixture?.close();
});

test('stock server: status, tag, stale cells and checkout', async () => {
  await lab.run(0);
  await lab.run(1);
  await lab.indicator('Saved v2').waitFor();
  await lab.command('Tag Current Version');
  await lab.dialog.getByRole('textbox').fill('first');
  const tagged = lab.page.waitForResponse(/versions/);
  await press(lab.dialog, 'Tag');
  await tagged;
  await lab.edit(0, 'x = 2');
  await lab.command('Run Stale Cells');
  await press(lab.dialog, 'Run Cells');
  await lab.output(1, 'x is 2').waitFor();
  await lab.command('Show Version History');
  await lab.version('first').click();
  await press(lab.details, 'Go Back');
  await press(lab.dialog, 'Go Back');
  await lab.version(/current.*first/).waitFor();
});

test('stock server: recovery and recompute', async () => {
  await lab.run(2, 'g = (x + i for i in range(3) for _ in range(1))');
  await lab.indicator('except g').waitFor();
  process.kill((await server.api('GET', 'reitos/api/kernels')).kernels[0].pid, 'SIGKILL');
  await lab.toast('Not restored: g').waitFor();
  await lab.command('Recompute Missing Variables');
  await press(lab.dialog, 'Run Cells');
  await lab.version('%reitos recompute g').waitFor();
  await lab.run(2, 'print("next", next(g))');
  await lab.output(2, 'next 1').waitFor();
  await lab.command('Show Save Status');
  await lab.dialog.getByText('g is not saved').waitFor();
  await press(lab.dialog, 'Close');
});

test('stock server: a new tab follows a cell that ran while no tab was open', async () => {
  const { page } = lab;
  const onDisk = () => readFileSync(join(server.root, 'stock.ipynb'), 'utf8');
  await lab.edit(2, `print("step", 1)\n${blockUntil('two')}\nprint("step", 2)\n${blockUntil('three')}\nprint("step", 3)`);
  await page.evaluate(() => window.jupyterapp.shell.currentWidget.context.save());
  await lab.run(2);
  await lab.output(2, 'step 1').waitFor();
  const url = page.url();
  await page.goto('about:blank');
  writeFileSync(join(server.root, 'two'), '');
  await until('the output is in the file', () => onDisk().includes('step 2'), 120);
  await page.goto(url);
  await lab.output(2, /step 1\s+step 2/).waitFor();
  writeFileSync(join(server.root, 'three'), '');
  await lab.output(2, /^step 1\s+step 2\s+step 3\s*$/).waitFor();
  await lab.edit(0, 'x = 1  # edited');
  await page.evaluate(() => window.jupyterapp.shell.currentWidget.context.save()); // a conflict would open a dialog
  assert.match(onDisk(), /# edited.*step 3/s);
});

test('stock server: after a reload in mid-cell, the status, the bar and input() return', async () => {
  await lab.edit(2, ASKING_CELL);
  await lab.page.evaluate(() => window.jupyterapp.shell.currentWidget.context.save());
  await lab.run(2);
  await checkReload(lab.page, server.root, 'stock');
});

test('stock server: after Shut Down, a button restores the variables', async () => {
  await lab.indicator(/^Saved/).waitFor();
  await replaceKernel(lab.page);
  await press(lab.bar('The kernel was shut down'), 'Resume');
  await lab.indicator(/^Saved/).waitFor();
  await lab.run(2, 'print("still", x)');
  await lab.output(2, 'still 1').waitFor();
});

test('stock server: Notebook 7 shows the status and the whole panel', async context => {
  const page = await lab.page.context().newPage();
  const seven = new Lab(page);
  page.setDefaultTimeout(120000);
  await page.goto(`${server.url}notebooks/seven.ipynb`);
  await seven.indicator('Nothing to save').waitFor();
  await waitForKernel(page);
  await seven.run(0);
  await seven.indicator('Saved v1').click();
  await seven.details.getByRole('row', { name: /^weights list 1000 items added/ }).waitFor();
  await takePicture(page, { name: 'notebook 7' });
  for (const part of [seven.indicator('Saved v1'), page.getByRole('button', { name: 'Disk Use' }), seven.details.getByRole('columnheader', { name: 'Size' })]) {
    assert.ok(await part.evaluate(node => {
      const { right, top, height } = node.getBoundingClientRect();
      return node.contains(document.elementFromPoint(right - 3, top + height / 2));
    }), `${context.name}: a part is hidden`);
  }
  assert.ok(await seven.details.evaluate(node => node.getBoundingClientRect().bottom <= innerHeight));
  await assertAccessible(page, '.reitos-History', '.reitos-Status');
  await page.close();
  const sessions = await server.api('GET', 'api/sessions');
  await server.api('DELETE', `api/sessions/${sessions.find(({ path }) => path === 'seven.ipynb').id}`);
});

test('stock server: a history is deleted', async () => {
  await lab.command('Show Version History');
  await deleteHistory(lab, 'seven.ipynb', 'stock.ipynb');
});

test('stock server: a fault of the mirror is shown', () => interruptMirror(lab, join(server.root, '../mirror')));

test('stock server: a hold is released, and the dashboard stops the kernel', async () => {
  await lab.run(2, '%reitos hold 30m gpu=1');
  await lab.indicator('GPU held until').waitFor();
  await lab.command('Release Held Resources');
  await lab.indicator('GPU released').waitFor();
  // Jupyter Server fails to list its kernels while a new one has no `last_activity` yet.
  const consoleErrors = browser.consoleErrors.filter((text) => !/status of 500 .*\/base\/api\/kernels\?\d+$/.test(text));
  assert.deepEqual([...browser.errors, ...consoleErrors], []);
  const [dashboard] = await Promise.all([lab.page.waitForEvent('popup'), lab.command('Open Dashboard')]);
  await dashboard.locator('.legend li', { hasText: 'stock.ipynb' }).waitFor();
  await press(findRow(dashboard, 'Kernels', 'stock.ipynb'), 'Stop');
  await press(dashboard.getByRole('dialog'), 'Stop');
  await dashboard.getByText('0 kernels').waitFor();
  await until('Jupyter Server has no kernel', async () => !(await server.api('GET', 'api/kernels')).length, 60);
});
