/** The ways to continue that a command prints when it stops at a hazard. */

export interface Choice {
  /** The arguments to add to the command. */
  args: string[];
  result: string;
  /** The printed line, which identifies the choice. */
  line: string;
}

/** A word with the shell quoting of `stead_console::advice::quoted`. */
const WORD = /(?:'[^']*'|\\'|[^\s'\\])+/g;

function unquoted(word: string): string {
  return word.replace(/'([^']*)'|\\'/g, (_, text?: string) => text ?? "'");
}

/** Returns the `known` choices, and then the others that the output of a command has. */
export function choicesOf(output: string, known: Choice[] = []): Choice[] {
  const printed = [...output.matchAll(/^ {2}add (.+?) {2}# (.+)$/gm)].map(([line, words = "", result = ""]) =>
    ({ args: (words.match(WORD) ?? []).map(unquoted), result, line }));
  return [...new Map([...known, ...printed].map((choice) => [choice.line, choice])).values()];
}
