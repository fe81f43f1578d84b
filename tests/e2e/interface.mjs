// Operates and checks the JupyterLab extension and the dashboard.
import assert from 'node:assert/strict';

import axe from 'axe-core';

/** Fails on serious and critical axe-core findings within `selectors`. */
export async function assertAccessible(page, ...selectors) {
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(axe.source);
  // Contrast cannot be measured while a colour is changing.
  await page.evaluate(() => document.getAnimations().filter(a => a instanceof CSSTransition).forEach(a => a.finish()));
  const { violations } = await page.evaluate(include => window.axe.run({ include }), selectors);
  assert.deepEqual(violations.filter(({ impact }) => ['serious', 'critical'].includes(impact))
    .flatMap(({ id, nodes }) => nodes.map(node => `${id}: ${node.html} ${node.failureSummary}`)), []);
}

export const press = (scope, name) => scope.getByRole('button', { name, exact: true }).click();

/** A table row of the dashboard. */
export const findRow = (page, card, hasText) => page.locator(`section[aria-label="${card}"] tbody tr`, { hasText });

export class Lab {
  constructor(page) {
    this.page = page;
    this.dialog = page.locator('.jp-Dialog');
    this.details = page.locator('.reitos-Details');
  }

  indicator(hasText) {
    return this.page.locator('.reitos-Indicator', { hasText });
  }

  toast(hasText) {
    return this.page.locator('.Toastify__toast', { hasText });
  }

  version(hasText) {
    return this.page.locator('.reitos-Version', { hasText });
  }

  cell(index) {
    return this.page.locator(`.jp-Notebook .jp-Cell[data-windowed-list-index="${index}"]`);
  }

  output(index, hasText) {
    return this.cell(index).locator('.jp-OutputArea-output', { hasText });
  }

  /** Starts a cell, after replacing its source if one is given. */
  async run(index, source) {
    await this.edit(index, source);
    await this.page.keyboard.press('Control+Enter');
  }

  async edit(index, source) {
    const editor = this.cell(index).locator('.cm-content');
    await editor.click({ position: { x: 4, y: 8 } });
    if (source === undefined) return;
    await this.page.keyboard.press('Control+a');
    await this.page.keyboard.insertText(source);
    await editor.filter({ hasText: source.split('\n').at(-1) }).waitFor();
  }

  async command(label) {
    await this.page.keyboard.press('Control+Shift+C');
    await this.page.locator('.lm-CommandPalette-input').fill(label);
    await this.page.locator('.lm-CommandPalette-item:not(.lm-mod-disabled):has(mark)', { hasText: label }).click();
  }

  async closeToast(hasText) {
    await this.toast(hasText).waitFor();
    await this.toast(hasText).locator('.jp-Notification-Toast-Close').evaluateAll(all => all.forEach(x => x.click()));
  }
}
