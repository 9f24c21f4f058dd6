// The one reader of YAML, for Compose files, Traefik's files and the daemon's file. It accepts what
// Go's YAML library accepts, and gives plain scalars its types, which are neither those of YAML 1.1
// nor those of 1.2.
import {
  isAlias,
  isMap,
  isNode,
  isScalar,
  isSeq,
  LineCounter,
  parseAllDocuments,
  type Alias,
  type Document,
  type Node,
  type Scalar,
  type YAMLError,
  type YAMLMap,
} from 'yaml'
import type { Json } from '#mesh/base/json.ts'

/** Where a value was written. */
export interface SourcePosition {
  /** An absolute path, or `-` for standard input. */
  readonly file: string
  /** The line number, from 1. 0 means the whole file. */
  readonly line: number
  /** The path of the key, such as `services.web.ports[0]`. Empty if there is none. */
  readonly key: string
}

/** A mistake in a YAML file. Its message quotes no value, because a value may be a password. */
export class InvalidYamlError extends Error {
  override readonly name = 'InvalidYamlError'
  readonly at: SourcePosition

  constructor(at: SourcePosition, message: string) {
    super(message)
    this.at = at
  }
}

function reject(at: SourcePosition, message: string): never {
  throw new InvalidYamlError(at, message)
}

/** A position, with the tag that controls how the value is merged over an earlier one. */
export interface TaggedPosition extends SourcePosition {
  readonly tag?: '!reset' | '!override'
}

/** A scalar, after interpolation. */
export interface YamlScalar {
  readonly kind: 'string' | 'integer' | 'float' | 'boolean' | 'null'
  /** The value as Go prints it: `0x10` is `16`. */
  readonly text: string
  /** The text as it was written, without quotes. */
  readonly source: string
  readonly at: TaggedPosition
}

/** A value with its aliases and merge keys resolved. */
export type YamlValue =
  | YamlScalar
  | { readonly kind: 'list'; readonly items: readonly YamlValue[]; readonly at: TaggedPosition }
  | {
      readonly kind: 'mapping'
      readonly entries: ReadonlyMap<string, YamlValue>
      readonly at: TaggedPosition
    }

/** Replaces the text of a string value. */
type Interpolator = (text: string, at: SourcePosition) => string

/** Builds the documents of a parsed file. It may be called again, with other variables. */
export type YamlDocuments = (interpolate?: Interpolator) => YamlValue[]

/**
 * Parses the documents of a file.
 *
 * @throws InvalidYamlError if it is not valid YAML, or expands to too many values.
 */
export const parseYaml = (file: string, text: string): YamlValue[] => parseYamlSyntax(file, text)()

/**
 * The first half of `parseYaml`, which takes most of its time.
 *
 * @throws InvalidYamlError from either half.
 */
export function parseYamlSyntax(file: string, text: string): YamlDocuments {
  const first = parse(text)
  const { documents, lines, error } = first.error === undefined ? first : (reindent(text) ?? first)
  if (error !== undefined) {
    const { line } = lines.linePos(error.pos[0])
    reject({ file, line, key: '' }, `invalid YAML: ${describeError(error)}`)
  }

  const start = { file, line: 1, key: '' }
  return (interpolate = (it) => it) =>
    documents.map((it) => new TreeBuilder(lines, interpolate).build(it.contents, start))
}

/** Converts a value to JSON. An integer that a number cannot hold becomes a string. */
export function yamlToJson(value: YamlValue): Json {
  switch (value.kind) {
    case 'mapping':
      return Object.fromEntries([...value.entries].map(([key, it]) => [key, yamlToJson(it)]))
    case 'list':
      return value.items.map(yamlToJson)
    case 'null':
      return null
    case 'boolean':
      return value.text === 'true'
    case 'float':
      return Number(value.text)
    case 'integer':
      return Number.isSafeInteger(Number(value.text)) ? Number(value.text) : value.text
    case 'string':
      return value.text
  }
}

function describeError({ code, message }: YAMLError): string {
  if (code === 'RESOURCE_EXHAUSTION') return tooDeep
  // The library quotes the file after a colon.
  return message.split(': ')[0] ?? message
}

interface ParsedFile {
  readonly documents: readonly Document[]
  readonly lines: LineCounter
  readonly error: YAMLError | undefined
}

function parse(text: string): ParsedFile {
  const lines = new LineCounter()
  // The library compares each key with all others, so `TreeBuilder` finds repeated keys instead.
  const options = { schema: 'failsafe', lineCounter: lines, prettyErrors: false, uniqueKeys: false }
  const documents = [...parseAllDocuments(text, options)]
  // Go accepts a comment directly after a quote or a bracket.
  const error = documents
    .flatMap(({ errors }) => errors)
    .find(({ message }) => !message.startsWith('Comments must be separated'))
  return { documents, lines, error }
}

const maxReindentedLines = 200

/**
 * Parses a file again after indenting its lines inside brackets and quotes, where Go accepts any
 * indentation and YAML does not. That changes neither values nor line numbers. Returns null if it
 * does not help.
 */
function reindent(original: string): ParsedFile | null {
  let text = original
  for (let attempt = 0; attempt < maxReindentedLines; attempt++) {
    const parsed = parse(text)
    if (parsed.error === undefined) return parsed
    const { message, pos } = parsed.error
    const isQuote = /^Missing closing .quote/.test(message)
    if (!isQuote && !message.includes('must be sufficiently indented')) return null
    const start = isQuote
      ? pos[0] + text.slice(pos[0]).search(/(?<=\n) *\S|$/)
      : text.lastIndexOf('\n', pos[0] - 1) + 1
    if (start >= text.length) return null
    text = `${text.slice(0, start)}${' '.repeat(16)}${text.slice(start)}`
  }
  return null
}

const maxValues = 500_000
const maxCharacters = 32 * 1024 * 1024
const maxDepth = 64
const tooDeep = `nested more than ${maxDepth} levels deep`

class TreeBuilder {
  readonly #targets = new Map<Alias, Node | undefined>()
  readonly #anchors = new Map<string, Node>()
  readonly #anchored = new Set<Node>()
  readonly #lines: LineCounter
  readonly #interpolate: Interpolator
  #valueCount = 0
  #characterCount = 0

  constructor(lines: LineCounter, interpolate: Interpolator) {
    this.#lines = lines
    this.#interpolate = interpolate
  }

  build(written: unknown, position: SourcePosition, depth = 0): YamlValue {
    if (++this.#valueCount > maxValues) reject(position, `more than ${maxValues} values`)
    if (depth > maxDepth) reject(position, `${tooDeep}; does an anchor contain itself?`)
    const node = this.#resolve(written, position)
    const tag = isNode(node) ? node.tag : undefined
    const at = tag === '!reset' || tag === '!override' ? ({ ...position, tag } as const) : position
    if (isMap(node)) return { kind: 'mapping', entries: this.#entries(node, position, depth), at }
    if (isSeq(node)) {
      const items = node.items.map((item, index) =>
        this.build(item, this.#positionOf(item, position, `${at.key}[${index}]`), depth + 1),
      )
      return { kind: 'list', items, at }
    }
    return isScalar(node) ? this.#scalar(node, at) : { kind: 'null', text: '', source: '', at }
  }

  /** Follows an alias. Each node is first met in the order of the file, which decides what an alias means. */
  #resolve(node: unknown, at: SourcePosition): unknown {
    if (isAlias(node)) {
      const target = this.#targets.getOrInsert(node, this.#anchors.get(node.source))
      return target ?? reject(at, `the anchor &${node.source} is not defined above`)
    }
    if (isNode(node) && node.anchor !== undefined && !this.#anchored.has(node)) {
      this.#anchored.add(node)
      this.#anchors.set(node.anchor, node)
    }
    return node
  }

  /**
   * Builds a mapping's entries, with its merge keys (`<<`) resolved. Its own keys win over merged
   * keys, and an earlier merged mapping wins over a later mapping.
   */
  #entries(node: YAMLMap, parent: SourcePosition, depth: number): Map<string, YamlValue> {
    const entries = new Map<string, YamlValue>()
    const ownKeys = new Set<string>()
    for (const pair of node.items) {
      const key = this.#resolve(pair.key, parent)
      if (!isScalar(key)) reject(parent, 'a key must be text; put quotes around a "{{…}}" template')
      const name = key.source ?? ''
      if (ownKeys.has(name)) {
        reject(this.#positionOf(pair.key, parent, ''), 'invalid YAML: this key is already set')
      }
      ownKeys.add(name)

      if (name !== '<<' || key.type !== 'PLAIN') {
        const at = this.#positionOf(pair.key, parent, parent.key ? `${parent.key}.${name}` : name)
        entries.set(name, this.build(pair.value, at, depth + 1))
        continue
      }

      const at = this.#positionOf(pair.key, parent, parent.key)
      const value = this.#resolve(pair.value, at)
      for (const item of isSeq(value) ? value.items : [value]) {
        const merged = this.build(item, at, depth + 1)
        if (merged.kind !== 'mapping') reject(at, '"<<" needs a mapping or a list of mappings')
        for (const [mergedName, entry] of merged.entries) entries.getOrInsert(mergedName, entry)
      }
    }
    return entries
  }

  #scalar(node: Scalar, at: TaggedPosition): YamlScalar {
    const source = node.source ?? ''
    const isPlain = node.type === 'PLAIN' && node.tag !== 'tag:yaml.org,2002:str'
    const typed = isPlain ? resolvePlain(source) : null
    const value = typed ?? { kind: 'string' as const, text: this.#interpolate(source, at) }
    this.#characterCount += Math.max(source.length, value.text.length)
    if (this.#characterCount > maxCharacters) reject(at, 'the file expands to more than 32 MiB')
    return { kind: value.kind, text: value.text, source, at }
  }

  #positionOf(node: unknown, parent: SourcePosition, key: string): SourcePosition {
    const offset = isNode(node) ? node.range?.[0] : undefined
    const line = offset === undefined ? parent.line : this.#lines.linePos(offset).line
    return { file: parent.file, line, key }
  }
}

const integerPattern = /^([-+]?)(0x[\da-f]+|0b[01]+|0o?[0-7]+|0|[1-9]\d*)$/i
const floatPattern = /^[-+]?(?:\.\d+|\d+(?:\.\d*)?)(?:e[-+]?\d+)?$/i

/**
 * Reads an unquoted scalar as null, a boolean or a number. Returns null for a string. Dates are
 * strings too.
 */
function resolvePlain(source: string): Pick<YamlScalar, 'kind' | 'text'> | null {
  if (/^(?:|~|null|Null|NULL)$/.test(source)) return { kind: 'null', text: '' }
  if (/^(?:true|True|TRUE|false|False|FALSE)$/.test(source)) {
    return { kind: 'boolean', text: source.toLowerCase() }
  }
  if (!/^[-+.\d]/.test(source)) return null
  const plain = source.replaceAll('_', '')
  const [, sign, digits] = integerPattern.exec(plain) ?? []
  if (digits !== undefined) {
    const value = BigInt(digits.replace(/^0(?=\d)/, '0o')) * (sign === '-' ? -1n : 1n)
    if (value >= -(2n ** 63n) && value < 2n ** 64n) return { kind: 'integer', text: String(value) }
  }
  const isFloat = floatPattern.test(plain) && Number.isFinite(Number(plain))
  return isFloat ? { kind: 'float', text: formatFloat(Number(plain)) } : null
}

/** Formats a float as Go's `%v` does. */
function formatFloat(value: number): string {
  const [mantissa, exponent = ''] = value.toExponential().split('e')
  if (Number(exponent) >= -4 && Number(exponent) < 6) return String(value)
  return `${mantissa}e${exponent.charAt(0)}${exponent.slice(1).padStart(2, '0')}`
}
