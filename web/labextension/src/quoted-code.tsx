/** The kernel's messages put commands between backticks. */
import React from 'react';

const QUOTED = /`([^`\n]+)`/g;

export function withCode(text: string): React.ReactNode[] {
  return text.split(QUOTED).map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part));
}

/** For a notification, which takes only plain text. */
export function withQuotes(text: string): string {
  return text.replace(QUOTED, '"$1"');
}
