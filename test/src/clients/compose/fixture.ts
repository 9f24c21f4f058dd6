// Loads Compose files from memory.
import assert from 'node:assert/strict'
import { loadProject, type LoadOptions } from '#clients/compose/load.ts'
import { printProject } from '#clients/compose/project.ts'
import { toStack, type Stack } from '#clients/compose/stack/stack.ts'
import { Diagnostics, formatDiagnostic } from '#clients/compose/syntax/diagnostics.ts'
import type { ServiceSpec } from '#model/docker.ts'

/** The options of a load, with `others`: further files by their path below `/p`. */
export type CaseOptions = Partial<LoadOptions> & {
  readonly others?: Readonly<Record<string, string>>
}

type Printed = Record<string, Record<string, Record<string, unknown>>>

/** Loads `/p/1.yml`, `/p/2.yml` and so on as the project `s`. */
export function load(texts: string | readonly string[], options: CaseOptions = {}) {
  const main = [texts].flat().map((text, at) => [`${at + 1}.yml`, text] as const)
  const contents = new Map(
    [...main, ...Object.entries(options.others ?? {})].map(([name, text]) => [`/p/${name}`, text]),
  )
  const readFile = (path: string) =>
    contents.has(path) ? Buffer.from(contents.get(path) ?? '') : 'no such file'
  const diagnostics = new Diagnostics()
  const defaults = {
    files: main.map(([name]) => `/p/${name}`),
    workingDirectory: '/cwd',
    env: {},
    name: 's',
  }
  const project = loadProject({ ...defaults, readFile, ...options }, diagnostics)
  const errors = () => diagnostics.errors.map((each) => formatDiagnostic(each, '/p'))
  return {
    errors,
    warnings: () => diagnostics.warnings.map((each) => formatDiagnostic(each, '/p')),
    /** The output of `stack config`, without doubled dollar signs. */
    printed(): Printed {
      assert.ok(project, errors().join('\n'))
      return printProject(project, { escapes: false }) as Printed
    },
    project,
    convert: (): Stack | null => project && toStack({ project, diagnostics, readFile }),
  }
}

/** A file with the service `a`, whose keys begin on line 4. */
export const withService = (keys: string, topLevel = ''): string =>
  `services:\n  a:\n    image: i\n${keys.replace(/^/gm, '    ')}\n${topLevel}`

/** Returns the printed service `a`. */
export const serviceOf = (loaded: ReturnType<typeof load>): Record<string, unknown> =>
  loaded.printed()['services']?.['a'] ?? {}

/** Converts files that must be valid. */
export function stackOf(loaded: ReturnType<typeof load>): Stack {
  const stack = loaded.convert()
  assert.ok(stack, loaded.errors().join('\n'))
  return stack
}

/** Returns the spec of the service `a`. */
export function specOf(loaded: ReturnType<typeof load>): ServiceSpec {
  const service = stackOf(loaded).services.find(({ spec }) => spec.Name === 's_a')
  assert.ok(service)
  return service.spec
}

/** Asserts that there is one message for each pattern, in order. */
export function assertMessages(messages: readonly string[], ...patterns: readonly RegExp[]): void {
  assert.equal(messages.length, patterns.length, messages.join('\n'))
  for (const [at, pattern] of patterns.entries()) assert.match(messages[at] ?? '', pattern)
}
