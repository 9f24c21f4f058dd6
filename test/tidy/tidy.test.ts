// Checks the project's rules on imports, layout, names and documents (docs/dev/contributing.md).

import assert from 'node:assert/strict'
import { existsSync, globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, test } from 'node:test'
import { importTable, layers, modelOrder, pureFolders, purePackages } from './import-table.ts'
import { allFiles, parseSource, productFiles, root, type SourceFile } from './sources.ts'

/** The folder that has a subpath of its own: `src/api` or `mesh`. */
const groupOf = (path: string): string => path.split('/', path.startsWith('src/') ? 2 : 1).join('/')
/** The file or folder directly below a group: `edge` or `task.ts`. */
const partOf = (path: string): string => path.split('/')[2] ?? ''
/** The place of a file's part in `modelOrder`. */
const rankOf = (path: string): number =>
  modelOrder.findIndex((parts) => [parts].flat().includes(partOf(path)))
const layerOf = (path: string): number => layers.findIndex((layer) => layer.includes(groupOf(path)))
const isIn = (folders: readonly string[], path: string): boolean =>
  folders.some((folder) => path.startsWith(`${folder}/`))
const isPure = (path: string): boolean => isIn(pureFolders, path)
const read = (path: string): string => readFileSync(join(root, path), 'utf8')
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

/** Returns the cycles between folders. Imports between a folder and those below it do not count. */
function findSiblingCycles(files: readonly Pick<SourceFile, 'path' | 'imports'>[]): string[] {
  const edges = new Map<string, string[]>()
  for (const [folder, members] of Map.groupBy(files, ({ path }) => dirname(path))) {
    const targets = members
      .flatMap(({ imports }) => imports)
      .filter((target) => !isIn([folder], target) && !isIn([dirname(target)], folder))
    edges.set(folder, [...new Set(targets.map(dirname))])
  }
  return findCycles(edges)
}

test('the checks see the sources, and detect what they look for', () => {
  assert.ok(productFiles.length > 300)
  const self = allFiles.find(({ path }) => path === 'test/tidy/tidy.test.ts')
  assert.ok(self?.imports.includes('test/tidy/sources.ts'))
  const app = allFiles.find(({ path }) => path === 'src/clients/dashboard/ui/app.tsx')
  assert.deepEqual(findCycles(new Map(Object.entries({ a: ['b'], b: ['a'] }))), ['a → b → a'])
  assert.ok(app?.imports.every((path) => existsSync(join(root, path))))
  const files = [
    { path: 'a/x.ts', imports: ['a/b/x.ts'] },
    { path: 'a/b/x.ts', imports: ['a/y.ts', 'a/c/x.ts'] },
  ]
  assert.deepEqual(findSiblingCycles(files), [])
  assert.deepEqual(findSiblingCycles([...files, { path: 'a/c/x.ts', imports: ['a/b/y.ts'] }]), [
    'a/b → a/c → a/b',
  ])
})

test('blank lines and comments do not count as code', () => {
  const lines = ['/**', ' * → A summary.', ' */', 'f() // why', '', '// A step.', "g('//')", '']
  assert.equal(parseSource('example.ts', lines.join('\n')).codeLineCount, 2)
})

describe('imports', () => {
  test('a folder with a row in the import table imports only what the row allows', () => {
    const offences = Object.entries(importTable).flatMap(([folder, allowed]) =>
      productFiles
        .filter(({ path }) => isIn([folder], path))
        .flatMap(({ path, imports }) =>
          imports
            .filter((target) => !allowed.includes(target) && !isIn([folder, ...allowed], target))
            .map((target) => `${path} imports ${target}`),
        ),
    )
    assert.deepEqual(offences, [])
  })

  test('every folder of mesh/ has a row in the import table', () => {
    const rows = Object.keys(importTable)
    const paths = productFiles.map(({ path }) => path)
    assert.deepEqual(
      paths.filter((path) => isIn(['mesh'], path) && !isIn(rows, path)),
      [],
    )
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

  test("no stage of the edge's compiler imports a later stage", () => {
    const stages = ['read/', 'resolve/', 'link/', 'order/', 'table/', 'compile.ts']
    const stageOf = (path: string): number =>
      stages.findIndex((stage) => path.startsWith(`src/model/edge/${stage}`))
    const staged = productFiles.filter(({ path }) => stageOf(path) >= 0)
    assert.equal(new Set(staged.map(({ path }) => stageOf(path))).size, stages.length)

    const offences = staged.flatMap(({ path, imports }) =>
      imports
        .filter((target) => stageOf(target) > stageOf(path))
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
      .filter(({ path }) => isPure(path))
      .flatMap(({ path, imports, packages }) =>
        [
          ...imports.filter((target) => !isPure(target)),
          ...packages.filter((name) => !purePackages.includes(name)),
        ].map((target) => `${path} imports ${target}`),
      )
    assert.deepEqual(offences, [])
  })

  test('pure folders read neither the system clock nor Math.random', () => {
    const readers = pathsMatching(/new Date\(\)|Date\.now|Temporal\.Now|Math\.random/)
    assert.deepEqual(
      readers.filter((path) => isPure(path)),
      [],
    )
  })

  test('there are no cycles between files or sibling folders, even of type-only imports', () => {
    assert.deepEqual(findCycles(new Map(allFiles.map(({ path, imports }) => [path, imports]))), [])
    assert.deepEqual(findSiblingCycles(productFiles), [])
  })

  test('only one file imports fast-check, so that every property test has the seed of the run', () => {
    const importers = allFiles.filter(({ packages }) => packages.includes('fast-check'))
    assert.deepEqual(
      importers.map(({ path }) => path),
      ['test/support/fast-check.ts'],
    )
  })

  test("only src/node/data asks a node's disk whether a name is a kept folder", () => {
    const outside = /^src\/(?:api|node\/(?!data\/))/
    const isOutside = (path: string): boolean => outside.test(path)
    const onDisk = pathsMatching(/from 'node:fs/).filter(isOutside)
    assert.deepEqual(pathsMatching(/\bpathKindOf\(/).filter(isOutside), [])
    assert.deepEqual(
      pathsMatching(/\bisKeptFolder\(/).filter((path) => onDisk.includes(path)),
      [
        // The layout of a backup, which the node need not have.
        'src/node/backup/run/trial-restore.ts',
        // `markForDating` only reads the catalog and a record.
        'src/node/volumes/copy-times.ts',
        // `volumePaths` only joins names.
        'src/node/volumes/volume-files.ts',
      ],
    )
  })

  test('only one file binds native functions', () => {
    const binding = /dlopen\(|dlsym\(|new DynamicLibrary|registerCallback\(/
    assert.deepEqual(pathsMatching(binding), ['src/platform/kernel/native.ts'])
  })

  test('only one file runs the programs of the host for the daemon', () => {
    const ownProcesses = [
      'src/meshd/dev/dev-node.ts',
      'src/node/containers/socket-relay/socket-relay.ts',
      'src/node/data/container-pauses.ts',
      'src/node/ingress-control/ingress-process.ts',
    ]
    // The `process` runtime starts tasks, and the clients run in the operator's environment.
    const starters = pathsMatching(/'node:child_process'/).filter(
      (path) =>
        !/^(?:tools|src\/clients|src\/node\/containers\/process)\//.test(path) &&
        !ownProcesses.includes(path),
    )
    assert.deepEqual(starters, ['src/platform/runtime/run-program.ts'])
  })

  test("only one file builds a client of the engine, and only one reads the engine's data root", () => {
    assert.deepEqual(pathsMatching(/new DockerClient\(/), ['src/meshd/run-daemon.ts'])
    const client = 'src/node/containers/docker/docker-client.ts'
    assert.deepEqual(pathsMatching(/new Docker\(/), [client])
    // A debug bundle lists the field among those that it keeps.
    assert.deepEqual(pathsMatching(/DockerRootDir/).toSorted(), [
      'src/model/diagnosis/redaction.ts',
      client,
    ])
  })

  test('only one file of the daemon builds deadlines, so that all use the injected clock', () => {
    const builder =
      /AbortSignal\.timeout\(|(?:\.after|afterRunning|setTimeout)\([^;{}]{0,80}?=>\s*[\w.#]+\.abort\(/
    assert.deepEqual(
      pathsMatching(builder).filter((path) => /^src\/(?!clients\/|ingress\/)/.test(path)),
      ['src/platform/runtime/deadline.ts'],
    )
  })

  test('only one file locates the files of the product', () => {
    assert.deepEqual(pathsMatching(/import\.meta\.(?:dirname|filename|url)/), [
      'src/platform/runtime/paths.ts',
    ])
  })
})

describe('the order of src/model', () => {
  const modelFiles = productFiles.filter(({ path }) => isIn(['src/model'], path))

  test('every part has one place in the order', () => {
    const parts = new Set(modelFiles.map(({ path }) => partOf(path)))
    assert.deepEqual(modelOrder.flat().toSorted(), [...parts].toSorted())
  })

  test('no part imports a later part', () => {
    const offences = modelFiles.flatMap(({ path, imports }) =>
      imports
        .filter((target) => isIn(['src/model'], target) && rankOf(target) > rankOf(path))
        .map((target) => `${path} imports ${target}`),
    )
    assert.deepEqual(offences, [])
  })

  test('at most six parts import each other', () => {
    assert.deepEqual(
      modelOrder.filter((parts) => [parts].flat().length > 6),
      [],
    )
  })

  test('the README lists the parts in that order', () => {
    const items = read('src/model/README.md').match(/^\d+\. .*/gm) ?? []
    const listed = [...items.join().matchAll(/`(.+?)`/g)].map(([, part]) => part)
    assert.deepEqual(listed, modelOrder.flat())
  })
})

describe('layout', () => {
  test('source files have kebab-case names and at most 800 lines of code, and none is a barrel', () => {
    for (const { path, codeLineCount } of productFiles) {
      assert.ok(codeLineCount <= 800, `${path} has more than 800 lines of code`)
      assert.match(
        path,
        /^(?:[a-z0-9]+(?:-[a-z0-9]+)*\/)+[a-z0-9]+(?:-[a-z0-9]+)*\.(?:d\.ts|tsx?)$/,
      )
      assert.ok(!/\/index\.tsx?$/.test(path), `${path} is a barrel`)
    }
  })

  test('each variable is declared beside its value', () => {
    const offences = allFiles.flatMap(({ path, pairedDeclarations }) =>
      pairedDeclarations.map((text) => `${path}: ${text}`),
    )
    assert.deepEqual(offences, [])
  })

  test('no source file is marked as unfinished', () => {
    assert.deepEqual(pathsMatching(/TO[D]O|FIX[M]E|XX[X]/), [])
  })
})

describe('names and text', () => {
  test('only mesh-error.ts knows the text form of a hint', () => {
    assert.deepEqual(pathsMatching(/\(try\b/), ['mesh/base/mesh-error.ts'])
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
})

/** Returns the anchors that GitHub gives the headings of a Markdown page. */
const anchorsOf = (path: string): string[] =>
  [...read(path).matchAll(/^#+ (.+)/gm)].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replace(/[^\w -]/g, '')
      .replaceAll(' ', '-'),
  )

describe('documents', () => {
  const documents = globSync(['README.md', '{bench,docs,mesh,src,tools}/**/*.md'], { cwd: root })

  test('a folder with four or more source files has a README', () => {
    const folders = Map.groupBy(productFiles, ({ path }) => `${dirname(path)}/README.md`)
    const offenders = [...folders].filter(
      ([path, files]) => files.length >= 4 && !documents.includes(path),
    )
    assert.deepEqual(
      offenders.map(([path]) => path),
      [],
    )
  })

  test('the hand-written manual has fewer than 60,000 words', () => {
    const uncounted = /^docs\/(?:dev\/|examples\/|reference\/(?:meshctl|meshd|labels)\.md)/
    const pages = documents.filter((path) => isIn(['docs'], path) && !uncounted.test(path))
    const words = pages.flatMap((path) => read(path).match(/\S+/g) ?? [])
    assert.ok(pages.length > 30 && words.length < 60_000, `${words.length} words`)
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

  test('every script of test/findings is cited', () => {
    const texts = [...documents.map(read), ...allFiles.map(({ text }) => text)]
    const scripts = globSync('test/findings/*.sh', { cwd: root })
    assert.ok(scripts.length > 0)
    assert.deepEqual(
      scripts.filter((script) => !texts.some((text) => text.includes(script))),
      [],
    )
  })

  test('a link to a section names a heading of that page', () => {
    const broken = [...documents, 'SECURITY.md'].flatMap((path) =>
      [...read(path).matchAll(/\]\((?!https?:)([^)#]*)#([^)]+)/g)]
        .filter(
          ([, page, anchor = '']) =>
            !anchorsOf(page ? join(dirname(path), page) : path).includes(anchor),
        )
        .map(([, page, anchor]) => `${path}: ${page}#${anchor}`),
    )
    assert.deepEqual(broken, [])
  })
})
