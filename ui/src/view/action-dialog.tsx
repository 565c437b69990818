/** A dialog that shows an action's command and its dry run, and runs it after confirmation. */

import type { VNode } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import { messageOf, run } from "../data/server.ts";
import { startTask } from "../data/tasks.ts";
import type { LiveState } from "../live-state.ts";
import type { Action, Field, Values } from "../model/actions.ts";
import { choicesOf, type Choice } from "../model/hazards.ts";
import { commandLine, localTimes } from "../model/text.ts";
import { currentPage } from "../route.ts";
import { Command } from "./common.tsx";
import { useDebounced } from "./hooks.ts";

interface Props {
  action: Action;
  state: LiveState;
  /** Called with the command's output, which is empty if the user cancelled or the command continues as a task. */
  onDone: (output: string) => void;
}

/** The choices that hazards have offered for the current values of the fields, and the lines of those that the user has made. */
interface Decisions {
  offered: Choice[];
  made: string[];
}

const UNDECIDED: Decisions = { offered: [], made: [] };

export function ActionDialog({ action, state, onDone }: Props): VNode {
  const dialog = useRef<HTMLDialogElement>(null);
  const [values, setValues] = useState<Values>(() => Object.fromEntries(action.fields.map(({ name, value }) => [name, value])));
  // A confirmation applies to one command line.
  const [confirmed, setConfirmed] = useState("");
  const [isRunning, setRunning] = useState(false);
  const [failure, setFailure] = useState("");
  const [decisions, setDecisions] = useState(UNDECIDED);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const added = decisions.offered.filter((choice) => decisions.made.includes(choice.line)).flatMap((choice) => choice.args);
  const [args, input, dataLoss] = [[...action.args(values), ...added], action.stdin?.(values), action.dataLoss(values)];
  const line = `${state.program} ${commandLine(args)}${input === undefined ? "" : ` <<'EOF'\n${input}EOF`}`;
  const [plan, recheck] = useDryRun(action.dryRun ? [...args, action.dryRun] : []);
  const isChecked = !action.dryRun || plan?.isValid === true;
  const offered = choicesOf(plan?.isValid === false ? plan.output : failure, decisions.offered);
  const change = (name: string, value: string) => {
    setValues({ ...values, [name]: value });
    setDecisions(UNDECIDED);
    setFailure("");
  };
  const submit = async (event: Event) => {
    event.preventDefault();
    setRunning(true);
    setFailure("");
    try {
      // The command will plan again, and the cluster may have changed while the dialog was open.
      if (action.prompts && !await recheck()) {
        setConfirmed("");
        throw new Error("The plan has changed, so nothing was done. Read it again.");
      }
      // The user may have cancelled during that check.
      if (!dialog.current?.open) return;
      const output = await execute(action, args, values, state);
      // Closing the element returns the focus to the button that opened it.
      dialog.current?.close(output);
    } catch (error) {
      setFailure(messageOf(error));
      setRunning(false);
    }
  };
  return (
    <dialog class="dialog" ref={dialog} aria-labelledby="dialog-title"
      onClose={(event) => onDone(event.currentTarget.returnValue)}>
      <form onSubmit={(event) => void submit(event)}>
        <h2 id="dialog-title">{action.title}</h2>
        {action.fields.filter((field) => field.isShown?.(values) ?? true).map((field) => (
          <Input key={field.name} field={field} value={values[field.name] ?? ""} onValue={(value) => change(field.name, value)} />
        ))}
        {action.notes(values).map((note) => <p key={note}>{note}</p>)}
        {action.dryRun && <DryRun plan={plan} />}
        <Choices offered={offered} made={decisions.made} onChange={(made) => setDecisions({ offered, made })} />
        {isChecked && dataLoss !== undefined && (
          <label class="data-loss">
            <input type="checkbox" checked={confirmed === line}
              onChange={(event) => setConfirmed(event.currentTarget.checked ? line : "")} />
            <span>{dataLoss}</span>
          </label>
        )}
        <Command line={line} />
        {failure && <p class="failure" role="alert">{failure}</p>}
        <div class="buttons">
          <button type="button" onClick={() => dialog.current?.close()}>Cancel</button>
          <button type="submit" class={dataLoss === undefined ? "primary" : "primary danger"}
            disabled={!isChecked || isRunning || (dataLoss !== undefined && confirmed !== line)}>
            {isRunning ? "Running…" : action.verb}
          </button>
        </div>
      </form>
    </dialog>
  );
}

async function execute(action: Action, args: string[], values: Values, state: LiveState): Promise<string> {
  if (!action.isTask) return (await run(args, action.stdin?.(values))).stdout.trim();
  // The dialog has replaced the command's prompt. The displayed command keeps it.
  const confirmation = action.prompts ? ["--yes"] : [];
  state.lastTask = (await startTask({ page: currentPage(), title: action.title, arguments: [...args, ...confirmation] })).id;
  return "";
}

interface Plan {
  output: string;
  warnings: string;
  isValid: boolean;
}

function fetchPlan(args: string[]): Promise<Plan> {
  return run(args).then(
    ({ stdout, stderr }) => ({ output: stdout, warnings: stderr, isValid: true }),
    (error: unknown) => ({ output: messageOf(error), warnings: "", isValid: false }),
  );
}

function withoutAges({ output }: Plan): string {
  return output.replace(/\(\S+ ago\)/g, "");
}

/**
 * Returns the result of a dry run, and never that of earlier arguments. The function repeats the dry run, and returns
 * whether its plan is the same.
 */
function useDryRun(args: string[]): [Plan | undefined, () => Promise<boolean>] {
  const [result, setResult] = useState<Plan & { key: string }>();
  const key = commandLine(args);
  const isSettled = useDebounced(key) === key;
  useEffect(() => {
    if (key === "" || !isSettled) return undefined;
    let isCurrent = true;
    void fetchPlan(args).then((plan) => isCurrent && setResult({ ...plan, key }));
    return () => {
      isCurrent = false;
    };
  }, [key, isSettled]);
  const shown = result?.key === key ? result : undefined;
  const recheck = async () => {
    const plan = await fetchPlan(args);
    setResult({ ...plan, key });
    return shown !== undefined && withoutAges(plan) === withoutAges(shown);
  };
  return [shown, recheck];
}

function DryRun({ plan }: { plan: Plan | undefined }): VNode {
  return (
    <div class={plan?.isValid === false ? "dry-run refused" : "dry-run"} role="status">
      <h3>{plan?.isValid === false ? "The dry run failed" : "Dry run"}</h3>
      <pre>{plan ? localTimes(plan.output) : "Checking…"}</pre>
      {plan?.warnings && <pre class="warnings">{localTimes(plan.warnings)}</pre>}
    </div>
  );
}

function Choices({ offered, made, onChange }: Decisions & { onChange: (made: string[]) => void }): VNode {
  return (
    <>
      {offered.map(({ args, result, line }) => (
        <label key={line} class="data-loss">
          <input type="checkbox" checked={made.includes(line)}
            onChange={() => onChange(made.includes(line) ? made.filter((each) => each !== line) : [...made, line])} />
          <span>Add <code>{commandLine(args)}</code>: {localTimes(result)}</span>
        </label>
      ))}
    </>
  );
}

function Input({ field, value, onValue }: { field: Field; value: string; onValue: (value: string) => void }): VNode {
  const onInput = (event: { currentTarget: { value: string } }) => onValue(event.currentTarget.value);
  const controls = {
    choice: (
      <select value={value} onChange={onInput}>
        {field.choices?.map((choice) => <option key={choice.value} value={choice.value}>{choice.label}</option>)}
      </select>
    ),
    number: <input type="number" min={0} required value={value} onInput={onInput} />,
    text: <input type="text" required value={value} autocomplete="off" spellcheck={false} onInput={onInput} />,
    time: <input type="datetime-local" step={1} required value={value} onInput={onInput} />,
  };
  return <label class="field"><span>{field.label}</span>{controls[field.kind]}</label>;
}
