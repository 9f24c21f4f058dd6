import { Option } from 'commander'
import { collect } from './common-flags.ts'

/**
 * Returns the key under which commander stores a flag, such as `dryRun` for `dry-run`. The options of this
 * file use the same keys, so a reader finds a flag in whichever way the command has declared it.
 */
const keyOf = (name: string): string =>
  name.replaceAll(/-(.)/g, (_, letter: string) => letter.toUpperCase())

/**
 * The parsed flags of a command line, by their Docker names. A getter returns undefined if absent.
 */
export class FlagValues {
  readonly env: Readonly<Record<string, string | undefined>>
  readonly #flags: Readonly<Record<string, unknown>>

  constructor(flags: object, env: Readonly<Record<string, string | undefined>>) {
    this.#flags = { ...flags }
    this.env = env
  }

  /** Returns the value of a single-valued flag. */
  text(name: string): string | undefined {
    return this.#flags[keyOf(name)] as string | undefined
  }

  /** Returns the values of a repeatable flag. */
  texts(name: string): readonly string[] | undefined {
    return this.#flags[keyOf(name)] as readonly string[] | undefined
  }

  isOn(name: string): boolean | undefined {
    return this.#flags[keyOf(name)] as boolean | undefined
  }

  has(...names: readonly string[]): boolean {
    return names.some((name) => this.#flags[keyOf(name)] !== undefined)
  }

  /** Whether a flag is present that is not among `names`. */
  hasOtherThan(...names: readonly string[]): boolean {
    const keys = new Set(names.map(keyOf))
    return Object.keys(this.#flags).some((key) => !keys.has(key))
  }
}

/**
 * An option that stores its value under the key of the flag's whole name, so `--no-healthcheck` sets
 * `noHealthcheck`. Commander would treat `--no-x` as negating `--x`.
 */
class NamedOption extends Option {
  readonly #name: string

  constructor(flags: string, help = '') {
    super(flags, help)
    this.negate = false
    this.#name = (this.long ?? '').slice(2).replace(/=.*/, '')
  }

  override attributeName(): string {
    return keyOf(this.#name)
  }
}

/** Creates the option for a flag with one value. */
export const valueOption = (flags: string, help: string): Option => new NamedOption(flags, help)

/** Creates the option for a flag that can be repeated. */
export const repeatedOption = (flags: string, help: string): Option =>
  valueOption(flags, help).argParser(collect)

const booleanLiterals: Readonly<Record<string, boolean>> = {
  true: true,
  1: true,
  false: false,
  0: false,
}

/** Creates the options for a boolean flag. As in Go, `--flag=true` and `--flag=false` also work. */
export function booleanOptions(flags: string, help: string): readonly Option[] {
  const option = new NamedOption(flags, help)
  const explicit = Object.entries(booleanLiterals).map(([literal, isOn]) =>
    new NamedOption(`${option.long}=${literal}`).preset(isOn).hideHelp(),
  )
  return [option, ...explicit]
}
