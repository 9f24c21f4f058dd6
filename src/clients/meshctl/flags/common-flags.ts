import type { Command, Option } from 'commander'

/** The help of `--format` for a listing. */
export const listFormatHelp = "Output format: table, json, a Go template, or 'table TEMPLATE'"

/** The help of `--format` for whole objects. */
export const objectFormatHelp = 'Output format: json, or a Go template'

/** The parser of a flag that may be repeated. */
export const collect = (value: string, previous: readonly string[] = []): readonly string[] => [
  ...previous,
  value,
]

/** Adds the flags of an `ls` command. */
export const withListFlags = (command: Command): Command =>
  command
    .option('-q, --quiet', 'Print only IDs')
    .option('-f, --filter <key=value>', 'Show only entries that match this filter', collect)
    .option('--format <format>', listFormatHelp)

/** Adds the flags of an `ls` command without filters. `keys` is what `--quiet` prints, such as `IDs`. */
export const withFormatFlags = (command: Command, keys: string): Command =>
  command.option('-q, --quiet', `Print only ${keys}`).option('--format <format>', listFormatHelp)

/** Adds the flags of a `ps` command. */
export const withPsFlags = (command: Command): Command =>
  withListFlags(command)
    .option('--no-trunc', 'Print IDs, images and errors in full')
    .option('--no-resolve', 'Print IDs instead of names')

/** Adds the flags of an `inspect` command. */
export const withInspectFlags = (command: Command): Command =>
  command
    .option('-f, --format <format>', objectFormatHelp)
    .option('--pretty', 'Print a readable summary instead of JSON')

/** Adds `options` to `command`, and returns it. */
export const withOptions = (command: Command, options: readonly Option[]): Command => {
  for (const option of options) command.addOption(option)
  return command
}

/** Adds the flags that `service logs` and `stack logs` share. */
export const withLogFlags = (command: Command): Command =>
  command
    .option('-f, --follow', 'Keep streaming new output, including that of new tasks')
    .option('-n, --tail <lines>', 'Print only this many final lines of each task (default all)')
    .option(
      '--since <time>',
      'Skip lines before this time (a timestamp, or a duration such as 10m)',
    )
    .option('--until <time>', 'Skip lines after this time')
    .option('-t, --timestamps', 'Prefix each line with its timestamp')
