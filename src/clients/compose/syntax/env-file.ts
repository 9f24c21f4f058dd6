// Env files, in Compose's syntax (Compose Specification, "Env_file format") and in the raw syntax of
// `docker stack` and `docker run`.
import { Diagnostics, reject, type SourcePosition } from './diagnostics.ts'
import { substitute, type VariableScope } from './interpolate.ts'

/**
 * How an env file is parsed. `raw` takes every value as written. `compose` has quotes, comments and
 * variables. `service` is for an
 * `env_file` without a format, which both tools read: it warns where they differ.
 */
export type EnvFileSyntax = 'raw' | 'compose' | 'service'

interface Assignment {
  readonly name: string
  /** The variable's value. Undefined for a name alone that is not set in the environment. */
  readonly value: string | undefined
  readonly lineCount: number
}

/**
 * Adds the variables of an env file to `variables`. Its values can refer to the variables of
 * `scope`, and then to those that are already in `variables`.
 *
 * @throws InvalidValueError if a line is valid in neither syntax.
 */
export function readEnvFile(
  { path, text, syntax }: { path: string; text: string; syntax: EnvFileSyntax },
  scope: VariableScope,
  variables: Map<string, string>,
): void {
  const lookup = (name: string) => scope.lookup(name) ?? variables.get(name)
  const lines = text.split('\n')
  for (let index = 0; index < lines.length;) {
    const line = (lines[index] ?? '').trimStart()
    if (line === '' || line.startsWith('#')) {
      index++
      continue
    }
    const at = { file: path, line: index + 1, key: '' }
    const entry = readAssignment(lines.slice(index), syntax, at, { ...scope, lookup })
    if (entry.value !== undefined) variables.set(entry.name, entry.value)
    index += entry.lineCount
  }
}

function readAssignment(
  lines: readonly string[],
  syntax: EnvFileSyntax,
  at: SourcePosition,
  scope: VariableScope,
): Assignment {
  const raw = readRaw(lines[0] ?? '', scope)
  if (syntax === 'raw') return raw ?? reject(at, 'expected NAME=value')

  if (syntax === 'compose' || raw === null) return readQuoted(lines, at, scope)
  if (scope.isSwarmCompatible) return raw

  // Its messages are dropped: in `pa$sword`, the name of the unset variable is part of a password.
  const diagnostics = new Diagnostics()
  const entry = diagnostics.attempt(() => readQuoted(lines, at, { ...scope, diagnostics }))
  const named = { ...at, key: raw.name }
  if (entry === undefined) {
    scope.diagnostics.warn(named, 'Compose rejects this line; it is taken as written')
    return raw
  }
  if (entry.name === raw.name && entry.value !== raw.value) {
    const effect = diagnostics.warnings.length > 0 ? '"$" starts a variable that is not set' : null
    scope.diagnostics.warnOfDifference(
      named,
      `${effect ?? 'quotes, comments and variables are interpreted'}, while docker stack takes the value as written`,
    )
  }
  return entry
}

function readRaw(line: string, { lookup }: VariableScope): Assignment | null {
  const [, name, value] = /^\s*([^\s=]+)(?:=(.*))?$/s.exec(line) ?? []
  return name === undefined ? null : { name, value: value ?? lookup(name), lineCount: 1 }
}

const assignmentStart = /^\s*(?:export\s+)?([\p{L}\p{N}_.[\]-]+)\s*(?:[=:][ \t]*(.*))?$/su
const quotedValue = /^(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)')[ \t]*(?:#[^\n]*)?(?=\n|$)/s

function readQuoted(
  lines: readonly string[],
  position: SourcePosition,
  scope: VariableScope,
): Assignment {
  const [, name, rest] = assignmentStart.exec(lines[0] ?? '') ?? []
  if (name === undefined) reject(position, 'expected NAME=value')
  if (rest === undefined) return { name, value: scope.lookup(name), lineCount: 1 }

  const at = { ...position, key: name }
  if (!/^["']/.test(rest)) {
    const [text = ''] = rest.split(' #')
    return { name, value: substitute(text.trimEnd(), at, scope), lineCount: 1 }
  }

  const [all, double, single = ''] = quotedValue.exec([rest, ...lines.slice(1)].join('\n')) ?? []
  if (all === undefined) reject(at, 'the quote is not closed, or text follows it')
  const value =
    double === undefined ? single.replaceAll("\\'", "'") : substitute(unescape(double), at, scope)
  return { name, value, lineCount: all.split('\n').length }
}

const escapes: Readonly<Record<string, string>> = {
  a: '\x07',
  b: '\b',
  f: '\f',
  n: '\n',
  r: '\r',
  t: '\t',
  v: '\v',
  $: '$$',
  '"': '"',
  '\\': '\\',
}

/** Decodes the escapes of a value in double quotes. `\0101` is the octal form of `A`. */
const unescape = (text: string): string =>
  text.replace(
    /\\(?:0([0-3][0-7]{2})|(.))/gs,
    (all, octal: string | undefined, character: string) =>
      octal === undefined
        ? (escapes[character] ?? all)
        : String.fromCodePoint(Number.parseInt(octal, 8)),
  )
