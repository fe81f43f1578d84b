/** A paragraph in the history panel. */
import React from 'react';

export function Note({ children }: { children: React.ReactNode }): JSX.Element {
  return <p className="reitos-Note">{children}</p>;
}
