// Masks a task's variables and secrets in what the task has printed.
import { orNull } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { ContainerSpec } from '../container-spec.ts'
import { maxLastLineLength } from '../container-status.ts'
import { quotedBraces } from '../container-template.ts'
import { keyValueMap } from '../formats/key-value.ts'
import { dataById } from './data-object.ts'
import { referencesOf } from './data-reference.ts'

/** Any variable may hold a password. But to mask a value such as `true` or `8080` would garble a line. */
const minValueLength = 6
/** The shortest value that is masked if it is known to be a password. */
const minPasswordLength = 3
const passwordName = /pass|pw|secret|token|key/i

interface MaskedValue {
  readonly text: string
  readonly mask: string
}

/** Replaces each value by its name, such as `${DB_PASSWORD}`, so that the line still explains a failure. */
export class OutputMask {
  /** The values by their first characters, longest first. */
  readonly #values: Map<string, MaskedValue[]>

  /** @param secrets - The contents of the task's secrets, by name. */
  constructor(env: readonly string[] = [], secrets: ReadonlyMap<string, string> = new Map()) {
    const ofVariables = Object.entries(keyValueMap(env)).flatMap(([name, template]) => {
      const value = template.replaceAll(quotedBraces, '{{')
      return formsOf(value, passwordName.test(name)).map((text) => ({ text, mask: `\${${name}}` }))
    })
    const ofSecrets = [...secrets].flatMap(([name, value]) =>
      formsOf(value, true).map((text) => ({ text, mask: `\${secret ${name}}` })),
    )
    const values = [...ofVariables, ...ofSecrets].sort((a, b) => b.text.length - a.text.length)
    this.#values = Map.groupBy(values, ({ text }) => text.slice(0, minPasswordLength))
  }

  /** @param isCut - Whether the text may end in the middle of a value. */
  apply(output: string, isCut = false): string {
    let masked = ''
    for (let at = 0; at < output.length;) {
      const found = this.#values
        .get(output.slice(at, at + minPasswordLength))
        ?.find(
          ({ text }) => output.startsWith(text, at) || (isCut && text.startsWith(output.slice(at))),
        )
      masked += found?.mask ?? output.charAt(at)
      at += found?.text.length ?? 1
    }
    return masked
  }
}

/** Masks the variables in the last line of a container or of a command in it, which may have been cut. */
export const maskLastLine = (line: string, env?: readonly string[]): string =>
  new OutputMask(env).apply(line, line.length === maxLastLineLength)

/** Returns the mask for the variables and the secrets of a container. It needs the catalog of a manager. */
export function outputMaskOf(catalog: CatalogReader, spec: ContainerSpec): OutputMask {
  const secrets = referencesOf(spec)
    .filter(({ kind }) => kind === 'secret')
    .map(({ id, name }): [string, string] => {
      const data = dataById(catalog, 'secret', id)?.body.Spec.Data ?? ''
      return [name, Buffer.from(data, 'base64').toString()]
    })
  return new OutputMask(spec.Env, new Map(secrets))
}

const passwordInUrl = /:([^\s:/@][^\s/@]{0,1024})@/g
/** People paste passwords with `/` and `@` into a URL, and the program's complaint then quotes them. */
const unescapedPasswordInUrl = /:\/\/[^\s:/@]{0,256}:([^\s,]{1,256})@/g
const assignment = /([\w.-]{1,64})["']?\s?[=:]\s?["']?([^\s"';&,]+)/g

/** Lists what a program may print of a value: its lines and the passwords within it, also as in a URL or in JSON. */
function formsOf(value: string, isPassword: boolean): string[] {
  const lines = value.split('\n').map((line) => line.trim())
  const minLineLength =
    isPassword && lines.filter(Boolean).length === 1 ? minPasswordLength : minValueLength

  const inUrls = [
    ...value.matchAll(passwordInUrl),
    ...value.matchAll(unescapedPasswordInUrl),
  ].flatMap(([, it = '']) => [it, percentDecoded(it)])
  const assigned = [...value.matchAll(assignment)].flatMap(([, name = '', it = '']) =>
    passwordName.test(name) ? it : [],
  )
  const parts = [
    ...lines.filter(({ length }) => length >= minLineLength),
    ...[...inUrls, ...assigned].filter(({ length }) => length >= minPasswordLength),
  ]
  const encoded = parts.flatMap((it) => [
    encodeURIComponent(it.toWellFormed()),
    JSON.stringify(it).slice(1, -1),
  ])
  return [...new Set([...parts, ...encoded])]
}

const percentDecoded = (text: string): string => orNull(() => decodeURIComponent(text)) ?? text
