// Reads and parses the project's TypeScript files for the tidy tests.

import { globSync, readFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseSync, Visitor } from 'oxc-parser'

/** The root of the checkout. */
export const root: string = join(import.meta.dirname, '../..')

/** One TypeScript file. All paths are relative to `root`. */
export interface SourceFile {
  readonly path: string
  readonly text: string
  readonly lineCount: number
  /** Project files that it imports, including type-only imports. */
  readonly imports: readonly string[]
  /** Those of `imports` that it names by a relative path, and not by a subpath such as `#model/…`. */
  readonly relativeImports: readonly string[]
  /** Packages and Node modules that it imports. */
  readonly packages: readonly string[]
  readonly identifiers: ReadonlySet<string>
  /** Its comments, its JSX text and the contents of its string and template literals. */
  readonly prose: readonly string[]
  /** Its declarations that pair a list of names with a list of values: `[a, b] = [x, y]`. */
  readonly pairedDeclarations: readonly string[]
}

function readSource(path: string): SourceFile {
  const text = readFileSync(join(root, path), 'utf8')
  const { program, comments } = parseSync(path, text)
  const identifiers = new Set<string>()
  const specifiers: string[] = []
  const prose = comments.map(({ value }) => value)
  const pairedDeclarations: string[] = []
  const addImport = ({ source }: { readonly source: object | null }): void => {
    if (source !== null && 'value' in source) specifiers.push(String(source.value))
  }
  new Visitor({
    Identifier: ({ name }) => void identifiers.add(name),
    PrivateIdentifier: ({ name }) => void identifiers.add(name),
    JSXIdentifier: ({ name }) => void identifiers.add(name),
    JSXText: ({ value }) => void prose.push(value),
    Literal: ({ value }) => void (typeof value === 'string' && prose.push(value)),
    TemplateElement: ({ value }) => void prose.push(value.raw),
    VariableDeclarator: ({ id, init, start, end }) => {
      if (id.type !== 'ArrayPattern' || init?.type !== 'ArrayExpression') return
      if (init.elements.some((element) => element?.type === 'SpreadElement')) return
      pairedDeclarations.push(text.slice(start, end))
    },
    ImportDeclaration: addImport,
    ImportExpression: addImport,
    TSImportType: addImport,
    ExportNamedDeclaration: addImport,
    ExportAllDeclaration: addImport,
  }).visit(program)
  return {
    path,
    text,
    lineCount: text.trimEnd().split('\n').length,
    imports: specifiers.filter(isProjectFile).map((specifier) => resolveImport(path, specifier)),
    packages: specifiers.filter((specifier) => !isProjectFile(specifier)),
    relativeImports: specifiers
      .filter(isRelative)
      .map((specifier) => resolveImport(path, specifier)),
    identifiers,
    prose,
    pairedDeclarations,
  }
}

const isRelative = (specifier: string): boolean => specifier.startsWith('.')
const isProjectFile = (specifier: string): boolean => /^[.#]/.test(specifier)

const resolveImport = (importer: string, specifier: string): string =>
  isRelative(specifier)
    ? join(dirname(importer), specifier)
    : relative(root, fileURLToPath(import.meta.resolve(specifier)))

/** Every TypeScript file of the product, the benchmarks and the tests, except the list of banned words. */
export const allFiles: readonly SourceFile[] = globSync(
  '{mesh,src,tools,bench,test}/**/*.{ts,tsx}',
  {
    cwd: root,
  },
)
  .filter((path) => path !== 'test/tidy/vocabulary.ts')
  .toSorted()
  .map(readSource)

/** The files of `mesh/`, `src/` and `tools/`. */
export const productFiles: readonly SourceFile[] = allFiles.filter(({ path }) =>
  /^(?:mesh|src|tools)\//.test(path),
)
