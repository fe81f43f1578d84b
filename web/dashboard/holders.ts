/** Names for kernels and for the holders of leases. */
import type { Kernel } from './api';

export type HolderNamer = (lease: { kernel?: string; user?: string }) => string;

export function kernelName({ id, notebook }: Kernel): string {
  return notebook || `kernel ${id.slice(0, 8)}`;
}

/** Names this server's kernels by notebook. Of any other holder, only the user is known. */
export function createHolderNamer(kernels: Kernel[]): HolderNamer {
  const names = new Map(kernels.map(kernel => [kernel.id, kernelName(kernel)]));
  return ({ kernel = '', user }) => names.get(kernel) ?? (user ? `user ${user}` : `kernel ${kernel.slice(0, 8)}`);
}
