// Checks the project's rules on imports, layout, names and documents (docs/contributing.md).

import assert from 'node:assert/strict'
import { existsSync, globSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, test } from 'node:test'
import { importTable, knownCycles, layers, pureFolders, purePackages } from './import-table.ts'
import { allFiles, productFiles, root, type SourceFile } from './sources.ts'
import { findBannedWords, personalPronouns, wireNames } from './vocabulary.ts'

/** The folder that has a subpath of its own: `src/api` or `mesh`. */
const groupOf = (path: string): string => path.split('/', path.startsWith('src/') ? 2 : 1).join('/')
const layerOf = (path: string): number => layers.findIndex((layer) => layer.includes(groupOf(path)))
/** The nearest folder above `path` that has a row in the import table, or else `.`. */
const rowOf = (path: string): string =>
  path in importTable || path === '.' ? path : rowOf(dirname(path))
const read = (path: string): string => readFileSync(join(root, path), 'utf8')
const foldersOf = (files: readonly SourceFile[]): string[] => [
  ...new Set(files.map(({ path }) => dirname(path))),
]
const countFiles = (folder: string): number =>
  readdirSync(join(root, folder), { withFileTypes: true }).filter((each) => each.isFile()).length
const pathsMatching = (pattern: RegExp): string[] =>
  productFiles.filter(({ text }) => pattern.test(text)).map(({ path }) => path)

/** Returns one cycle for each back edge of a depth-first search. */
function findCycles(edges: ReadonlyMap<string, readonly string[]>): string[] {
  const cycles: string[] = []
  const visited = new Set<string>()
  const visit = (node: string, path: readonly string[]): void => {
    if (path.includes(node)) cycles.push([...path.slice(path.indexOf(node)), node].join(' → '))
    if (visited.has(node)) return
    visited.add(node)
    for (const next of edges.get(node) ?? []) visit(next, [...path, node])
  }
  for (const node of edges.keys()) visit(node, [])
  return cycles
}

/** Returns the sets of folders that can all reach each other by imports, each sorted. */
function findFolderCycles(files: readonly Pick<SourceFile, 'path' | 'imports'>[]): string[][] {
  const byFolder = Map.groupBy(files, ({ path }) => dirname(path))
  const reachedFrom = (start: string): Set<string> => {
    const reached = new Set([start])
    for (const folder of reached) {
      for (const target of byFolder.get(folder)?.flatMap(({ imports }) => imports) ?? [])
        reached.add(dirname(target))
    }
    return reached
  }
  const folders = [...byFolder.keys()].toSorted()
  const reach = new Map(folders.map((folder) => [folder, reachedFrom(folder)]))
  return folders.flatMap((folder) => {
    const cycle = folders.filter(
      (other) => reach.get(folder)?.has(other) && reach.get(other)?.has(folder),
    )
    return cycle.length > 1 && cycle[0] === folder ? [cycle] : []
  })
}

test('the checks see the sources, and detect what they look for', () => {
  assert.ok(productFiles.length > 300)
  const self = allFiles.find(({ path }) => path === 'test/tidy/tidy.test.ts')
  assert.ok(self?.identifiers.has('findCycles') && self.imports.includes('test/tidy/sources.ts'))
  const app = allFiles.find(({ path }) => path === 'src/clients/dashboard/ui/app.tsx')
  assert.ok(app?.prose.some((text) => text.includes('Skip to content')))
  assert.deepEqual(findCycles(new Map(Object.entries({ a: ['b'], b: ['a'] }))), ['a → b → a'])
  assert.ok(app?.imports.every((path) => existsSync(join(root, path))))
  const files = [
    { path: 'a/x.ts', imports: ['a/b/y.ts', 'c/x.ts'] },
    { path: 'a/b/x.ts', imports: ['a/y.ts'] },
    { path: 'c/x.ts', imports: [] },
  ]
  assert.deepEqual(findFolderCycles(files), [['a', 'a/b']])
  assert.deepEqual(findBannedWords('startCrewTask'), ['"crew" in startCrewTask: use worker pool'])
})

describe('imports', () => {
  test('the imports between folders are exactly those of the import table', () => {
    const used = productFiles.flatMap(({ path, imports }) =>
      imports
        .filter((target) => rowOf(target) !== rowOf(path))
        .map((target) => ({ path, edge: `${rowOf(path)} → ${rowOf(target)}` })),
    )
    const allowed = Object.entries(importTable).flatMap(([from, targets]) =>
      targets.map((to) => `${from} → ${to}`),
    )
    const forbidden = used.filter(({ edge }) => !allowed.includes(edge))
    const unused = allowed.filter((edge) => !used.some((each) => each.edge === edge))
    assert.deepEqual({ forbidden, unused }, { forbidden: [], unused: [] })
  })

  test('every folder has a row in the import table', () => {
    const folders = new Set(productFiles.map(({ path }) => rowOf(path)))
    assert.deepEqual([...folders].toSorted(), Object.keys(importTable).toSorted())
  })

  test('a group imports only the groups of lower layers', () => {
    const offences = productFiles.flatMap(({ path, imports }) =>
      imports
        .filter((target) => groupOf(target) !== groupOf(path))
        .filter((target) => layerOf(target) < 0 || layerOf(target) >= layerOf(path))
        .map((target) => `${path} imports ${target}`),
    )
    assert.deepEqual(offences, [])
  })

  test('an import of another group uses its subpath', () => {
    const offences = allFiles.flatMap(({ path, relativeImports }) =>
      relativeImports
        .filter((target) => groupOf(target) !== groupOf(path))
        .map((target) => `${path} imports ${target}`),
    )
    assert.deepEqual(offences, [])
  })

  test('pure folders import only pure folders and pure packages', () => {
    const offences = productFiles
      .filter(({ path }) => pureFolders.includes(rowOf(path)))
      .flatMap(({ path, imports, packages }) =>
        [
          ...imports.filter((target) => !pureFolders.includes(rowOf(target))),
          ...packages.filter((name) => !purePackages.includes(name)),
        ].map((target) => `${path} imports ${target}`),
      )
    assert.deepEqual(offences, [])
  })

  test('pure folders do not read the system clock through Date or Temporal', () => {
    const readers = pathsMatching(/new Date\(\)|Temporal\.Now/)
    assert.deepEqual(
      readers.filter((path) => pureFolders.includes(rowOf(path))),
      [],
    )
  })

  test('there are no cycles between files or folders, even of type-only imports', () => {
    assert.deepEqual(findCycles(new Map(allFiles.map(({ path, imports }) => [path, imports]))), [])
    assert.deepEqual(findCycles(new Map(Object.entries(importTable))), [])
  })

  test('the only cycles between subfolders are the known ones', () => {
    assert.deepEqual(findFolderCycles(productFiles), knownCycles)
  })

  test('only one file binds native functions', () => {
    const binding = /dlopen\(|dlsym\(|new DynamicLibrary|registerCallback\(/
    assert.deepEqual(pathsMatching(binding), ['src/platform/kernel/native.ts'])
  })

  test('only one file locates the files of the product', () => {
    assert.deepEqual(pathsMatching(/import\.meta\.(?:dirname|filename|url)/), [
      'src/platform/runtime/paths.ts',
    ])
  })
})

describe('layout', () => {
  test('source files have kebab-case names and at most 600 lines, and none is a barrel', () => {
    for (const { path, lineCount } of productFiles) {
      assert.ok(lineCount <= 600, `${path} is longer than 600 lines`)
      assert.match(
        path,
        /^(?:[a-z0-9]+(?:-[a-z0-9]+)*\/)+[a-z0-9]+(?:-[a-z0-9]+)*\.(?:d\.ts|tsx?)$/,
      )
      assert.ok(!/\/index\.tsx?$/.test(path), `${path} is a barrel`)
    }
  })

  test('fewer than 10 % of the source files have under 30 lines', () => {
    const small = productFiles.filter(({ lineCount }) => lineCount < 30).map(({ path }) => path)
    assert.ok(small.length < productFiles.length / 10, `merge some of: ${small.join(', ')}`)
  })

  test('no folder has more than 20 files', () => {
    assert.deepEqual(
      foldersOf(allFiles).filter((folder) => countFiles(folder) > 20),
      [],
    )
  })

  test('the loose files of src/meshd have at most 1,200 lines, because they are only wiring', () => {
    const files = productFiles.filter(({ path }) => rowOf(path) === 'src/meshd')
    const lines = files.reduce((sum, { lineCount }) => sum + lineCount, 0)
    assert.ok(lines <= 1200, `it has ${lines} lines`)
  })

  test('no source file is marked as unfinished', () => {
    assert.deepEqual(pathsMatching(/TO[D]O|FIX[M]E|XX[X]/), [])
  })
})

describe('names and text', () => {
  test('file names and identifiers use standard terms', () => {
    const offences = allFiles.flatMap(({ path, identifiers }) =>
      [path, ...identifiers]
        .filter((name) => !wireNames.includes(name))
        .flatMap(findBannedWords)
        .map((offence) => `${path}: ${offence}`),
    )
    assert.deepEqual(offences, [])
  })

  test('no two exported types have the same name', () => {
    const declarations = allFiles.flatMap(({ path, text }) =>
      [...text.matchAll(/^export (?:abstract )?(?:class|interface|type) (\w+)/gm)].map(
        ([, name]) => ({ name, path }),
      ),
    )
    const groups = [...Map.groupBy(declarations, ({ name }) => name).values()]
    assert.deepEqual(
      groups.filter((group) => group.length > 1),
      [],
    )
  })

  test('comments, messages and test names do not refer to software as a person', () => {
    const offences = allFiles.flatMap(({ path, prose }) =>
      prose.filter((text) => personalPronouns.test(text)).map((text) => `${path}: ${text}`),
    )
    assert.deepEqual(offences, [])
  })
})

describe('documents', () => {
  const documents = globSync(['README.md', '{docs,mesh,src,tools}/**/*.md'], { cwd: root })

  test('the README has at most 700 words', () => {
    assert.ok(read('README.md').split(/\s+/).length <= 700)
  })

  test('every source folder has a README of 10 to 30 lines', () => {
    const offenders = foldersOf(productFiles).filter((folder) => {
      const path = `${folder}/README.md`
      const lines = documents.includes(path) ? read(path).trimEnd().split('\n').length : 0
      return lines < 10 || lines > 30
    })
    assert.deepEqual(offenders, [])
  })

  test('the links and project paths in documents and comments exist', () => {
    const links = documents.flatMap((path) =>
      [...read(path).matchAll(/\]\((?!https?:)([^)#]+)/g)].map(([, link = '']) => ({
        path,
        target: join(dirname(path), link),
      })),
    )
    const texts = [...documents.map((path) => ({ path, text: read(path) })), ...allFiles]
    const mentions = texts.flatMap(({ path, text }) =>
      [...text.matchAll(/`((?:mesh|src|tools|test|bench|docs)\/[\w./-]+)`/g)].map(
        ([, target = '']) => ({
          path,
          target,
        }),
      ),
    )
    const broken = [...links, ...mentions].filter(({ target }) => !existsSync(join(root, target)))
    assert.deepEqual(broken, [])
  })
})
