// Reads and parses the project's TypeScript files for the tidy tests.

import { globSync, readFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseSync, Visitor, type Comment } from 'oxc-parser'

/** The root of the checkout. */
export const root: string = join(import.meta.dirname, '../..')

/** One TypeScript file. All paths are relative to `root`. */
export interface SourceFile {
  readonly path: string
  readonly text: string
  /** The number of lines that are neither blank nor only a comment. */
  readonly codeLineCount: number
  /** Project files that it imports, including type-only imports. */
  readonly imports: readonly string[]
  /** Those of `imports` that it names by a relative path, and not by a subpath such as `#model/…`. */
  readonly relativeImports: readonly string[]
  /** Packages and Node modules that it imports. */
  readonly packages: readonly string[]
  /** Its declarations that pair a list of names with a list of values: `[a, b] = [x, y]`. */
  readonly pairedDeclarations: readonly string[]
}

/** Describes the TypeScript file at `path`, whose content is `text`. */
export function parseSource(path: string, text: string): SourceFile {
  const { program, comments } = parseSync(path, text)

  const specifiers: string[] = []
  const pairedDeclarations: string[] = []
  const addImport = ({ source }: { readonly source: object | null }): void => {
    if (source !== null && 'value' in source) specifiers.push(String(source.value))
  }
  new Visitor({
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
    codeLineCount: countCodeLines(text, comments),
    imports: specifiers.filter(isProjectFile).map((specifier) => resolveImport(path, specifier)),
    packages: specifiers.filter((specifier) => !isProjectFile(specifier)),
    relativeImports: specifiers
      .filter(isRelative)
      .map((specifier) => resolveImport(path, specifier)),
    pairedDeclarations,
  }
}

function countCodeLines(text: string, comments: readonly Comment[]): number {
  const codeStarts = [0, ...comments.map(({ end }) => end)]
  const code = codeStarts.map((start, index) => text.slice(start, comments[index]?.start)).join('')
  return code.split('\n').filter((line) => line.trim() !== '').length
}

const isRelative = (specifier: string): boolean => specifier.startsWith('.')
const isProjectFile = (specifier: string): boolean => /^[.#]/.test(specifier)

const resolveImport = (importer: string, specifier: string): string =>
  isRelative(specifier)
    ? join(dirname(importer), specifier)
    : relative(root, fileURLToPath(import.meta.resolve(specifier)))

/** Every TypeScript file of the product, the benchmarks and the tests. */
export const allFiles: readonly SourceFile[] = globSync(
  '{mesh,src,tools,bench,test}/**/*.{ts,tsx}',
  {
    cwd: root,
  },
)
  .toSorted()
  .map((path) => parseSource(path, readFileSync(join(root, path), 'utf8')))

/** The files of `mesh/`, `src/` and `tools/`. */
export const productFiles: readonly SourceFile[] = allFiles.filter(({ path }) =>
  /^(?:mesh|src|tools)\//.test(path),
)
