// What a reader gets of Docker's objects. A Compose file puts the same passwords into variables, commands,
// labels and the options of drivers, so a reader gets the names of these, and not their values.
import { isJsonObject } from '#mesh/base/json.ts'
import { splitKeyValue } from '../formats/key-value.ts'
import { hiddenValue, shownLabelValue } from '../labels/shown-labels.ts'
import { hideQuotedSpec } from './engine-errors.ts'

/** Returns what is shown of a field, or undefined if the value has a shape that holds no password. */
type FieldRule = (value: unknown) => unknown

const ofList =
  (hide: (items: readonly string[]) => string[]): FieldRule =>
  (value) =>
    Array.isArray(value) ? hide(value.map(String)) : undefined

const ofMap =
  (hide: (name: string, text: string) => string | null): FieldRule =>
  (value) =>
    isJsonObject(value)
      ? mapValues(value, (name, it) =>
          typeof it === 'string' ? (hide(name, it) ?? hiddenValue) : undefined,
        )
      : undefined

const ofText =
  (hide: (text: string) => string): FieldRule =>
  (value) =>
    typeof value === 'string' ? hide(value) : undefined

const hideText = ofText(() => hiddenValue)
const hideWords = ofList((words) => (words.length === 0 ? [] : [hiddenValue]))
const hideCommand: FieldRule = (value) => hideText(value) ?? hideWords(value)
const hideLabelMap = ofMap(shownLabelValue)
/** Hides labels in the form `NAME=VALUE`, as `/info` has them. */
const hideLabelList = ofList((entries) =>
  entries.map((entry) => {
    const [name, value] = splitKeyValue(entry)
    return value === undefined ? name : `${name}=${shownLabelValue(name, value) ?? hiddenValue}`
  }),
)
const hideLabels: FieldRule = (value) => hideLabelMap(value) ?? hideLabelList(value)
const hideOptions = ofMap(() => null)

/**
 * Matches the start of a step in an image's history: its instruction, and the first name that it sets. The
 * rest has values without quotes, so a further name cannot be told from a part of a value.
 */
const buildStep = /^(?:\/bin\/sh -c #\(nop\) +)?(?:(?:ARG|ENV) \w+=?|[A-Z]+ )/

/** The rules by the name of a field. All of Docker's objects use the same names. */
const rules = new Map<string, FieldRule>(
  Object.entries({
    Env: ofList((entries) => entries.map((entry) => entry.replace(/=.*/s, `=${hiddenValue}`))),
    Labels: hideLabels,
    ServiceLabels: hideLabels,
    Command: hideCommand,
    Args: hideCommand,
    Cmd: hideCommand,
    Entrypoint: hideCommand,
    OnBuild: hideCommand,
    // A container's program has the arguments too if its command was one word, and is `NAME=VALUE` if
    // the command was written for a shell.
    Path: ofText((path) => path.replace(/([\s=]).*/s, `$1${hiddenValue}`)),
    Error: ofText(hideQuotedSpec),
    // The first word of a health check is its kind, such as `CMD`.
    Test: ofList((words) => (words.length > 1 ? [words[0] ?? '', hiddenValue] : [...words])),
    // What a health check has printed.
    Output: hideText,
    Options: hideOptions,
    LogConfig: (value) =>
      isJsonObject(value) ? { ...value, Config: hideOptions(value['Config']) ?? null } : undefined,
    CreatedBy: (value) => `${buildStep.exec(String(value))?.[0] ?? ''}${hiddenValue}`,
    // The command of an entry in the build cache.
    Description: hideText,
  } satisfies Record<string, FieldRule>),
)

/** Recognises a number that keeps its digits. Node has the function, but TypeScript does not declare it yet. */
const { isRawJSON } = JSON as unknown as { isRawJSON: (value: unknown) => boolean }

/** Returns a copy of one of Docker's objects, or of a list of them, as a reader gets it. */
export function withHiddenValues<Value>(value: Value): Value {
  if (Array.isArray(value)) return value.map(withHiddenValues) as Value
  if (!isJsonObject(value) || isRawJSON(value)) return value
  return mapValues(value, (name, it) => rules.get(name)?.(it)) as Value
}

/** Replaces each field by what `hide` returns. If that is undefined, the field's own fields are hidden. */
const mapValues = (
  fields: Readonly<Record<string, unknown>>,
  hide: (name: string, value: unknown) => unknown,
): Record<string, unknown> =>
  Object.fromEntries(
    Object.entries(fields).map(([name, it]) => [name, hide(name, it) ?? withHiddenValues(it)]),
  )
