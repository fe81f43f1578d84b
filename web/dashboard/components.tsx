/** Layout elements shared by the dashboard's sections. React renders every value as text. */
import React, { type ReactNode } from 'react';

export function Card({ title, tools, children }: { title: string; tools?: ReactNode; children: ReactNode }): JSX.Element {
  return (
    <section className="card" aria-label={title}>
      <div className="card-header"><h2>{title}</h2>{tools}</div>
      {children}
    </section>
  );
}

export function Table({ columns, children }: { columns: string[]; children: ReactNode }): JSX.Element {
  return (
    <div className="table" tabIndex={0}>
      <table>
        <thead>
          <tr>{columns.map(name => <th key={name} className={name === 'Actions' ? 'actions' : undefined}>{name}</th>)}</tr>
        </thead>
        <tbody>{children}</tbody>
      </table>
    </div>
  );
}

export type Tone = 'good' | 'active' | 'warning' | 'bad' | 'neutral';

export function Badge({ tone, children }: { tone: Tone; children: ReactNode }): JSX.Element {
  return <span className="badge" data-tone={tone}>{children}</span>;
}

export function Problem({ children }: { children: ReactNode }): JSX.Element {
  return <p className="problem" role="alert">{children}</p>;
}

interface ChoiceProps {
  label: string;
  options: Record<string, number>;
  value: number;
  onChange(value: number): void;
}

export function Choice({ label, options, value, onChange }: ChoiceProps): JSX.Element {
  return (
    <div className="choice" role="group" aria-label={label}>
      {Object.entries(options).map(([name, option]) => (
        <button key={name} aria-pressed={option === value} onClick={() => onChange(option)}>{name}</button>
      ))}
    </div>
  );
}
