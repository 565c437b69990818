/** A dialog that shows an action's command and runs it after confirmation. */

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { messageOf, run } from "../data/server.ts";
import type { Action, Field, Values } from "../model/actions.ts";
import { commandLine } from "../model/text.ts";
import { Command } from "./common.tsx";

interface Props {
  action: Action;
  /** The command prefix that selects this cluster. */
  program: string;
  /** Called with the command's output, or with no argument if the user cancelled. */
  onDone: (output?: string) => void;
  /** Performs the action through the API, for a command that `/stead/run` does not have. */
  execute?: () => Promise<unknown>;
  isDisabled?: boolean;
  /** The reason why the action is disabled. */
  error?: string;
}

export function ActionDialog({ action, program, onDone, execute, isDisabled, error }: Props): VNode {
  const dialog = useRef<HTMLDialogElement>(null);
  const [values, setValues] = useState<Values>(() => Object.fromEntries(action.fields.map(({ name, value }) => [name, value])));
  const [isConfirmed, setConfirmed] = useState(false);
  const [isRunning, setRunning] = useState(false);
  const [failure, setFailure] = useState("");
  useEffect(() => dialog.current?.showModal(), []);
  const dataLoss = action.dataLoss(values);
  const args = action.args(values);
  const input = action.stdin?.(values);
  const line = `${program} ${commandLine(args)}${input === undefined ? "" : ` <<'EOF'\n${input}EOF`}`;
  const submit = async (event: Event) => {
    event.preventDefault();
    setRunning(true);
    setFailure("");
    try {
      if (execute) return await execute().then(() => onDone());
      const { exitCode, stdout, stderr } = await run(args, input);
      if (exitCode === 0) onDone(stdout.trim());
      else setFailure((stderr || stdout).trim() || `the command failed with exit code ${exitCode}`);
    } catch (error) {
      setFailure(messageOf(error));
    }
    setRunning(false);
  };
  return (
    <dialog class="dialog" ref={dialog} onClose={() => onDone()} aria-labelledby="dialog-title">
      <form onSubmit={(event) => void submit(event)}>
        <h2 id="dialog-title">{action.title}</h2>
        {action.fields.map((field) => (
          <Input key={field.name} field={field} value={values[field.name] ?? ""}
            onValue={(value) => setValues({ ...values, [field.name]: value })} />
        ))}
        {action.notes(values).map((note) => <p key={note}>{note}</p>)}
        {dataLoss !== undefined && (
          <label class="data-loss">
            <input type="checkbox" checked={isConfirmed} onChange={(event) => setConfirmed(event.currentTarget.checked)} />
            <span>{dataLoss}</span>
          </label>
        )}
        <Command line={line} />
        {(failure || error) && <p class="failure" role="alert">{failure || error}</p>}
        <div class="buttons">
          <button type="button" onClick={() => dialog.current?.close()}>Cancel</button>
          <button type="submit" class={dataLoss === undefined ? "primary" : "primary danger"}
            disabled={isDisabled || isRunning || (dataLoss !== undefined && !isConfirmed)}>
            {isRunning ? "Running…" : action.verb}
          </button>
        </div>
      </form>
    </dialog>
  );
}

function Input({ field, value, onValue }: { field: Field; value: string; onValue: (value: string) => void }): VNode {
  return (
    <label class="field">
      <span>{field.label}</span>
      {field.kind === "choice"
        ? (
          <select value={value} onChange={(event) => onValue(event.currentTarget.value)}>
            {field.choices?.map((choice) => <option key={choice.value} value={choice.value}>{choice.label}</option>)}
          </select>
        )
        : field.kind === "number"
          ? <input type="number" min={0} required value={value} onInput={(event) => onValue(event.currentTarget.value)} />
          : (
            <input type="text" required value={value} autocomplete="off" spellcheck={false}
              onInput={(event) => onValue(event.currentTarget.value)} />
          )}
    </label>
  );
}
