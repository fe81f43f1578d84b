// A training cell fails for ordinary reasons, and the user repairs it without starting again.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { menu, notebook, startBrowser, takePicture, waitForKernel } from './browser.mjs';
import { Daemon, until } from './daemon.mjs';
import { assertAccessible, Lab, press } from './interface.mjs';

const SETUP = `import os, time
lr, seen = 3.0, []
def wait(name):
    while not os.path.exists(name): time.sleep(0.02)`;
const TYPO = `for epoch in range(1, 5):
    seen.append(epoch); print("epoch", epoch)
    if epoch == 3: wait("go3")
    if epoch == 4: print("evaluated", lenn(seen))`;
const DIVERGING = `weight = 1.0
for epoch in range(1, 7):
    weight -= (lr if epoch > 2 else 0.25) * 2 * weight
    loss = weight ** 2
    print("epoch", epoch, "loss", loss)
    if epoch in (2, 5): wait(f"go{epoch}")`;

const release = (server, name) => writeFileSync(join(server.root, name), '');
const offerOf = (lab, cell, hasText) => lab.cell(cell).locator('.reitos-Unfinished', { hasText });

async function awaitSavepoint(server, output) {
  const [{ id }] = (await server.api('GET', 'reitos/api/kernels')).kernels;
  await until(`a savepoint after "${output}"`, async () => {
    const { versions } = await server.api('GET', `reitos/api/kernels/${id}/versions`);
    return versions.some(({ autosave }) => autosave?.resumable && autosave.output === output);
  }, 240);
}

/** Runs a cell as server-side execution does, whose requests have no cell ID. */
async function runWithoutId(lab, index) {
  await lab.page.evaluate(() => {
    const { kernel } = window.jupyterapp.shell.currentWidget.sessionContext.session;
    kernel.requestExecute = (content, disposeOnDone) => {
      delete kernel.requestExecute;
      return kernel.requestExecute(content, disposeOnDone);
    };
  });
  await lab.run(index);
}

async function correctTypo(server, lab, picture) {
  await lab.cell(0).locator('.jp-InputPrompt', { hasText: '[1]' }).waitFor();
  await runWithoutId(lab, 1);
  await awaitSavepoint(server, 'epoch 3');
  release(server, 'go3');
  const offer = offerOf(lab, 1, /Cell \[2\] raised an exception.*epoch \d/);
  await offer.waitFor();
  await picture('failed');

  await lab.edit(1, 'print("no loop")');
  await press(offer, 'Continue');
  await offer.getByRole('alert').waitFor();
  await lab.output(1, "name 'lenn' is not defined").waitFor();
  await lab.output(1, 'epoch 1').waitFor();
  await assertAccessible(lab.page, '.reitos-Unfinished');
  await picture('refused');

  await lab.edit(1, TYPO.replace('lenn', 'len'));
  await press(offer, 'Continue');
  await lab.output(1, /^epoch 1\s+epoch 2\s+epoch 3\s+epoch 4\s+evaluated 4\s*$/).waitFor();
  await lab.output(1, /Continuing.*(Verified|Not verified)/s).waitFor();
  await offer.waitFor({ state: 'detached' });
  assert.doesNotMatch(await lab.cell(1).innerText(), /NameError|\[2\]|`/);
  await lab.cell(1).and(lab.page.locator(':not(.jp-mod-dirty)')).waitFor();
  await picture('corrected');
}

async function lowerRate(server, lab, picture) {
  await lab.run(2);
  await awaitSavepoint(server, 'epoch 2 loss 0.0625');
  release(server, 'go2');
  await lab.output(2, 'epoch 5 loss 976.5625').waitFor();
  await lab.page.locator('[data-command="reitos:pause"]').click();
  await offerOf(lab, 2, 'was paused').waitFor();
  await lab.cell(2).locator('.reitos-Paused').waitFor({ state: 'attached' });
  await lab.indicator('What now?').click();
  await lab.page.waitForFunction(() => [...document.querySelectorAll('.reitos-Help h2')].some(heading =>
    heading.textContent.startsWith('I interrupted it') && heading.offsetHeight && heading.getBoundingClientRect().top < 100));
  await picture('paused');

  await lab.run(3, 'print("diverged to", weight)'); // without a question
  await lab.output(3, 'diverged to -31.25').waitFor();
  release(server, 'go5');
  await lab.indicator(/^Cell \[\d+\] paused/).click();
  await lab.version(/weight = 1.0.*paused/).click();
  const good = (await lab.runVersion('epoch 2 loss').first().locator('b').textContent()).slice(1);
  await lab.page.getByRole('radio', { name: new RegExp(`^Version ${good},`) }).click();
  await lab.details.getByRole('heading', { name: `Version ${good}`, exact: true }).waitFor();
  await assertAccessible(lab.page, '.reitos-History');
  await picture('earlier point');
  await press(lab.details, 'Open');
  await press(lab.page.locator('.jp-Dialog'), 'Close');
  await lab.run(3, 'print("opened at", weight)\nlr = 0.25');
  await lab.output(3, /opened at -?0\.25/).waitFor();
  await picture('opened');
  await press(lab.details, 'Continue from Here');
  await lab.output(2, /^epoch 1 .*epoch 3 loss 0\.015625.*epoch 6 loss 0\.000244140625\s*$/s).waitFor();
  assert.doesNotMatch(await lab.cell(2).innerText(), /loss 976/);
  await lab.indicator(/^Saved v\d+$/).waitFor();
  await lab.version(/weight = 1.0.*current/).waitFor();
  assert.equal(await lab.version(/weight = 1.0|for epoch|%reitos/).count(), 2);
  assert.equal(await lab.version('failed').count(), 0);
  await picture('lower rate');
}

async function restart(lab, picture) {
  await lab.run(3, 'import socket\npid, link = os.getpid(), socket.socket()');
  await lab.indicator(/except link$/).waitFor();
  await lab.page.waitForFunction(() => window.jupyterapp.commands.isEnabled('reitos:restart'));
  await menu(lab.page, 'Kernel', 'Restart and Keep Variables');
  await lab.dialog.getByText('link is not saved').waitFor();
  await picture('restart question');
  await press(lab.dialog, 'Restart');
  await lab.toast(/^The kernel was restarted and restored .* Not restored: link/).waitFor();
  await picture('restarted');
  await lab.run(3, 'print("new process", pid != os.getpid(), seen)');
  await lab.output(3, 'new process True [1, 2, 3, 4]').waitFor();
}

export function startDaemon(context, ...flags) {
  const daemon = new Daemon();
  context.after(() => daemon.stop());
  return daemon.start('--preload', '', ...flags);
}

export async function repairAndContinue(context, server, kernel = 'python3') {
  writeFileSync(join(server.root, 'train.ipynb'), notebook(SETUP, TYPO, DIVERGING, '').replace('python3', kernel));
  const { page, errors, close } = await startBrowser(server, 'lab/tree/train.ipynb');
  const lab = new Lab(page);
  const picture = name => takePicture(page, { name: `repairs ${name}` });
  try {
    await waitForKernel(page);
    await lab.run(0);
    await correctTypo(server, lab, picture);
    await lowerRate(server, lab, picture);
    await restart(lab, picture);
    assert.deepEqual(errors, []);
  } finally {
    await takePicture(page, context);
    await close();
  }
}
