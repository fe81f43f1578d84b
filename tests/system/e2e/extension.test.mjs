// The JupyterLab extension under reitosd. The tests continue from one another in one notebook.
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';

import { notebook, startBrowser, takePicture, waitForKernel } from './browser.mjs';
import { Daemon, until } from './daemon.mjs';
import { assertAccessible, deleteHistory, dockPalette, interruptMirror, Lab, press, replaceKernel } from './interface.mjs';
import { blockUntil, startKernel } from './kernel.mjs';

const MARKUP = '<img src=x>';
const daemon = new Daemon();
const mirror = join(daemon.home, 'mirror');
let browser;
let page;
let lab;

const touch = name => writeFileSync(join(daemon.root, name), '');

before(async () => {
  writeFileSync(join(daemon.root, 'work.ipynb'), notebook(`x = 1  # ${MARKUP}`, 'y = x + 1; print("y is", y)', ''));
  mkdirSync(mirror);
  await daemon.start('--simulated-devices', '1', '--preload', '', '--autosave-interval', '1', '--mirror', mirror);
  await dockPalette(daemon);
  browser = await startBrowser(daemon, 'lab/tree/work.ipynb');
  page = browser.page;
  lab = new Lab(page);
  await lab.indicator('Nothing to save').waitFor();
  await waitForKernel(page);
});

afterEach(context => takePicture(page, context));

after(async () => {
  await browser?.close();
  await daemon.stop();
});

test('the history lists versions and their changes, and tags one', async () => {
  await lab.indicator('Nothing to save').click();
  await page.getByText('No versions yet').waitFor();
  await lab.run(0);
  await lab.run(1);
  await lab.indicator('Saved v2').waitFor();
  await lab.details.getByRole('row', { name: /^y int 2 added/ }).waitFor();
  await lab.version(MARKUP).click();
  await lab.details.getByLabel('Compare with').selectOption('2');
  await lab.details.getByRole('row', { name: /^y int 2 removed/ }).waitFor();
  await press(lab.details, 'Tag');
  await lab.dialog.getByRole('textbox').fill('baseline');
  await press(lab.dialog, 'Tag');
  await lab.version(/v1.*baseline/).waitFor();
});

test('the status bar opens the help by symptom', async () => {
  await lab.indicator('What now?').click();
  const help = page.locator('.reitos-Help');
  await help.getByRole('heading', { name: 'The loss is NaN' }).waitFor();
  await help.getByText('docs/guides/fix-and-continue.md').first().waitFor();
  assert.doesNotMatch(await help.innerText(), /example: cell/);
  await takePicture(page, { name: 'help' });
  await lab.indicator('Saved v2').click();
  await lab.version(/v1.*baseline/).click(); // hiding the history has dropped its selection
});

test('stale cells are marked and run', async () => {
  await lab.run(0, 'x = 10');
  await lab.cell(1).and(page.locator('[data-reitos-stale*="x"]')).waitFor();
  await takePicture(page, { name: 'stale mark' });
  await lab.command('Run Stale Cells');
  await lab.dialog.getByText(/to run took .* last time[^]*ran with another value of x/).waitFor();
  await press(lab.dialog, 'Run Cells');
  await lab.output(1, 'y is 11').waitFor();
  await page.locator('[data-reitos-stale]').first().waitFor({ state: 'detached' });
});

test('a checkout restores variables and starts a branch', async () => {
  await press(lab.details, 'Go Back');
  await press(lab.dialog, 'Go Back');
  await lab.version(/v1current/).waitFor();
  await lab.run(2, 'print("x is", x, "y" in dir())');
  await lab.output(2, 'x is 1 False').waitFor();
  await lab.version('x = 10').locator('circle.reitos-lane-1').waitFor();
});

test('a command names and undoes the last cell that changed a variable', async () => {
  await lab.run(2, 'x = "mistake"');
  await lab.version(/^\[\d+\] x = "mistake".*current/).waitFor();
  await lab.run(2, 'len(x)');
  await lab.version(/len\(x\).*current/).waitFor();
  await page.waitForFunction(() => /^Undo Cell \[\d+\]: x = "mistake"$/.test(window.jupyterapp.commands.label('reitos:undo')));
  await page.waitForFunction(() => window.jupyterapp.commands.isEnabled('reitos:undo') &&
    window.jupyterapp.commands.execute('reitos:undo').then(() => true));
  await lab.version(/"x is".*current/).waitFor();
});

test('magics show tables, and the interface is accessible', async () => {
  await lab.run(2, '%reitos log');
  await lab.cell(2).getByRole('cell', { name: MARKUP }).waitFor();
  await assertAccessible(page, '.reitos-History', '.reitos-Status', '.reitos-table');
});

test('a cell with picked resources queues, holds and releases the GPU', async () => {
  const other = await startKernel(daemon, 'other.ipynb');
  await other.run('z = 1');
  await other.run('%reitos hold 30m gpu=1');
  await lab.edit(2, `# train\n%%reitos --cpus 1\n${blockUntil('trained')}`);
  await lab.command('Set Cell Resources');
  await lab.dialog.getByLabel('GPUs', { exact: true }).fill('many');
  await press(lab.dialog, 'Apply');
  await lab.dialog.getByText('GPUs: enter a value').waitFor();
  await assertAccessible(page, '.reitos-Resources');
  await takePicture(page, { name: 'resource picker' });
  await lab.dialog.getByLabel('GPUs', { exact: true }).fill('1');
  await press(lab.dialog, 'Apply');
  await lab.cell(2).getByText('# train%%reitos gpu=1 cpu=1import os').waitFor();
  await lab.run(2);
  await lab.indicator('GPU queue: position 1').waitFor();
  await lab.version('x = 10').click(); // the history needs no kernel
  await lab.details.getByRole('row', { name: /^x int 1 → 10 changed/ }).waitFor();
  await other.run('%reitos hold off');
  await lab.indicator('GPU held').waitFor();
  touch('trained');
  await lab.indicator('GPU released').waitFor();
});

test('a recovery is announced, and its button recomputes what is missing', async () => {
  await lab.run(2, 'g = (i + 40 for i in range(3) for _ in range(1))');
  await lab.indicator('except g').waitFor();
  await lab.output(2, 'Not saved: g').waitFor();
  const { kernels } = await daemon.api('GET', 'reitos/api/kernels');
  process.kill(kernels.find(k => k.annotation.sessions[0].path === 'work.ipynb').pid, 'SIGKILL');
  await press(lab.toast(/^work.ipynb: The kernel crashed. Not restored: g/), 'Recompute');
  await lab.dialog.getByText('1 cell would run').waitFor();
  await takePicture(page, { name: 'recompute plan' });
  await press(lab.dialog, 'Run Cells');
  await lab.version('%reitos recompute g').waitFor();
  await lab.run(2, 'print("next", next(g))');
  await lab.output(2, 'next 40').waitFor();
});

test('the status item shows a save in progress, and why nothing is saved', async () => {
  writeFileSync(join(daemon.root, 'slow.py'), `import os, time
class Slow:
  def __reduce__(self):
    while not os.path.exists('reduced'): time.sleep(0.02)
    return Slow, ()`);
  await lab.run(2, 'import slow; s = slow.Slow()');
  await lab.indicator('Saving…').waitFor();
  touch('reduced');
  await lab.run(2, '%reitos off');
  await lab.indicator('Not saved: saving is off').waitFor();
});

test('after a crash in a long cell, a button continues it', async () => {
  await lab.run(0, 'x = 1');  // the checkout has left an edit in this cell, which the plan would list
  await lab.run(2, '%reitos on');
  await lab.run(2, `import os, time
print("started")
rounds = 0
while not os.path.exists("finish"):
  rounds += 1
  time.sleep(0.01)
print("finished", rounds > 0)`);
  const { kernels } = await daemon.api('GET', 'reitos/api/kernels');
  const { id, pid } = kernels.find(k => k.annotation.sessions[0].path === 'work.ipynb');
  await until('an autosave', async () => {
    const { versions } = await daemon.api('GET', `reitos/api/kernels/${id}/versions`);
    return versions.some(({ autosave }) => autosave?.resumable && autosave.where.endsWith('line 4'));
  });
  await lab.indicator('cell can continue').waitFor();
  const countCells = () => page.locator('.jp-Notebook .jp-Cell').count();
  const cells = await countCells();
  process.kill(pid, 'SIGKILL');
  const offer = lab.cell(2).locator('.reitos-Unfinished');
  await offer.waitFor();
  await lab.indicator(/Cell \[\d+\] unfinished/).waitFor();
  touch('finish');
  await takePicture(page, { name: 'continue offer' });
  await press(offer, 'Continue');
  await offer.waitFor({ state: 'detached' });
  await lab.output(2, 'finished True').waitFor();
  assert.equal(await lab.output(2, 'started').count(), 1);
  await lab.cell(2).locator('.jp-InputPrompt', { hasText: /\d/ }).waitFor();
  assert.doesNotMatch(await lab.cell(2).innerText(), /%reitos continue|KernelDied/);
  assert.equal(await countCells(), cells);
  await lab.indicator(/^Continued: (?!being compared)/).waitFor();
});

test('a cell that was paused, continued, killed and continued is not stale', async () => {
  const { kernels } = await daemon.api('GET', 'reitos/api/kernels');
  const { id, pid } = kernels.find(k => k.annotation.sessions[0].path === 'work.ipynb');
  const awaitSavepoint = isContinued => until('a savepoint', async () => {
    const { versions } = await daemon.api('GET', `reitos/api/kernels/${id}/versions`);
    return versions.some(({ autosave, summary }) =>
      summary.includes('"converged"') && autosave?.resumable && Boolean(autosave.continued_from) === isContinued);
  });
  const offer = lab.cell(2).locator('.reitos-Unfinished');
  await lab.run(0, 'import os, time\nx, steps = 1, []');
  await lab.run(1);
  await lab.run(2, 'while not os.path.exists("converged"):\n  steps.append(x)\n  time.sleep(0.01)\nprint("done")');
  await awaitSavepoint(false);
  await page.locator('.jp-Toolbar [data-command="reitos:pause"]').click();
  await press(offer, 'Continue');
  await offer.waitFor({ state: 'detached' });
  await awaitSavepoint(true);
  process.kill(pid, 'SIGKILL');
  await offer.waitFor();
  touch('converged');
  await press(offer, 'Continue');
  await lab.output(2, 'done').waitFor();
  await lab.cell(2).locator('.jp-InputPrompt', { hasText: /\d/ }).waitFor();
  await lab.edit(1, 'y = 1 + x');  // its mark shows that the marks are up to date
  await lab.cell(1).and(page.locator('[data-reitos-stale*="edited"]')).waitFor();
  assert.equal(await lab.cell(2).getAttribute('data-reitos-stale'), null);
});

test('a notice shows two lines, and the rest on request', async () => {
  await lab.recoverFrom(() => lab.run(2, `os.kill(os.getpid(), 9)  # ${MARKUP} $a$ $b$\nprint("second line")`));
  await lab.run(1);
  const notice = lab.cell(1).locator('.reitos-Notice');
  assert.match(await notice.innerText(), /^REITOS The kernel crashed .*\nCell .* # <img src=x> \$a\$ \$b\$ ...\nDetails$/);
  await notice.getByText('Details').click();
  await notice.getByText('second line').waitFor();
  await assertAccessible(page, '.reitos-Notice');
});

test('after Shut Down, a button restores the variables', async () => {
  await lab.indicator(/^Saved/).waitFor();
  await replaceKernel(page);
  await lab.indicator(/Empty kernel, v\d+ can be restored/).waitFor();
  await takePicture(page, { name: 'restore offer' });
  await press(lab.bar('The kernel was shut down. Your variables from'), 'Resume');
  await lab.indicator(/^Saved/).waitFor();
  await lab.run(2, 'print("still", y)');
  await lab.output(2, 'still 2').waitFor();
});

test('the status item shows idle GPU memory, and releases it unless something would be lost', async () => {
  // A mock of PyTorch's count, which ends with the process.
  await lab.run(2, 'log = open("notes", "w"); __import__("sys").modules["reitos.kernel.status_file"]._count_gpu_bytes = (3 << 30).__int__');
  await lab.indicator('GPU: 3.0 GiB idle. Release').click();
  await lab.dialog.getByText('file open for writing').waitFor();
  await press(lab.dialog, 'Close');
  await lab.run(2, 'log.close(); print("closed")');
  await lab.output(2, 'closed').waitFor();
  await lab.indicator('idle. Release').click();
  await lab.indicator('asleep').waitFor();
  assert.equal(await lab.indicator('idle. Release').count(), 0);
  await lab.run(2, 'print("awake", y)');
  await lab.output(2, 'awake 2').waitFor();
});

test('the stale marks do not wake a kernel that a cell has released', async () => {
  const id = await page.evaluate(() => window.jupyterapp.shell.currentWidget.sessionContext.session.kernel.id);
  const readStatus = () => daemon.api('GET', `reitos/api/kernels/${id}/status`);
  const readState = async () => (await readStatus()).state;
  await lab.edit(1, 'y = x + 5');
  await lab.cell(1).and(page.locator('[data-reitos-stale]')).waitFor();
  // The kernel falls asleep between a poll and the query that follows it. Outdated polls widen that gap.
  const outdated = await readStatus();
  assert.ok(outdated.report && outdated.versions);
  await page.route('**/reitos/api/kernels/*/status*', route => route.fulfill({ json: { ...outdated, state: 'idle' } }));
  await lab.run(2, '%reitos release');
  await until('the kernel to sleep', async () => await readState() === 'asleep');
  await page.evaluate(() => {
    const { content, sessionContext } = window.jupyterapp.shell.currentWidget;
    sessionContext.session.kernel.anyMessage.connect((_, { msg }) => {
      window.hasStaleReply ||= msg.header.msg_type === 'reitos_stale_reply';
    });
    content.widgets[1].model.sharedModel.setSource('y = x + 6');
  });
  await until('the reply to the query', () => page.evaluate(() => window.hasStaleReply));
  assert.equal(await readState(), 'asleep');
  assert.ok(await lab.cell(1).getAttribute('data-reitos-stale'), 'the marks stay');
  await page.unrouteAll({ behavior: 'wait' });
  await lab.command('Run Stale Cells'); // the user's own request wakes it
  await lab.dialog.getByText('y = x + 6').waitFor();
  await press(lab.dialog, 'Cancel');
});

test('the disk use is listed by notebook, and a history is deleted', async () => {
  const { kernels } = await daemon.api('GET', 'reitos/api/kernels');
  await daemon.api('DELETE', `api/kernels/${kernels.find(k => k.annotation.sessions[0].path === 'other.ipynb').id}`);
  await deleteHistory(lab, 'other.ipynb', 'work.ipynb');
});

test('the status item shows a fault of the mirror until it has caught up', () => interruptMirror(lab, mirror));

test('the extension logs no errors', () => {
  assert.deepEqual([...browser.errors, ...browser.consoleErrors], []);
});
