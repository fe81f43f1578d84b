import assert from 'node:assert/strict';
import { test } from 'node:test';

import { assertAccessible, press } from './interface.mjs';
import { CELLS, failAndRepair, settings } from './plan.mjs';
import { startDaemon } from './repairs.mjs';

test('plan: Run All continues with the plan that was shown', async context => {
  await failAndRepair(context, await startDaemon(context, '--autosave-interval', '1'), CELLS, async (lab, offer, picture) => {
    await press(offer, 'Show Plan');
    await offer.getByText('without changes').waitFor();

    await lab.edit(0, settings(32, '<img src=x>'));
    await lab.execute('notebook:run-all-cells');
    await lab.dialog.getByText('Start Over').waitFor();
    await picture('run all');
    await press(lab.dialog, 'Continue');
    await offer.getByRole('row', { name: /loader\.size 64 → 32/ }).waitFor();
    await offer.getByText('<img src=x>').waitFor();
    assert.equal(await offer.locator('img').count(), 0);
    await assertAccessible(lab.page, '.reitos-Unfinished');

    await lab.run(0, settings(16));
    await press(offer, 'Apply and Continue');
    await offer.getByRole('alert').getByText('The plan has changed').waitFor();
    await offer.getByRole('row', { name: /64 → 16/ }).waitFor();
    await picture('outdated');
    await press(offer, 'Apply and Continue');
    await lab.output(2, 'sizes [64, 64, 16, 16]').waitFor();
    await offer.waitFor({ state: 'detached' });
  });
});
