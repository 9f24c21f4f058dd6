// Bundles the entry scripts with their libraries.

import { EventEmitter } from 'node:events'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { builtinModules, isBuiltin } from 'node:module'
import { join, resolve } from 'node:path'
import { build, transform, type BuildOptions, type Metafile, type Plugin } from 'esbuild'
import { buildUi } from '#clients/dashboard/server/build-ui.ts'
import {
  bundledPath,
  dashboardPath,
  entrySources,
  productRoot,
  productVersion,
  whoamiSource,
} from '#platform/runtime/paths.ts'
import { billOfMaterials, librariesOf, licensesOf, type BundledProduct } from './third-party.ts'

/** CommonJS libraries expect these, and an ES module does not have them. */
const commonJsGlobals = `const { url: __moduleUrl, dirname: __dirname } = import.meta;
const require = process.getBuiltinModule('node:module').createRequire(__moduleUrl);`

/**
 * Puts a script inside a function. esbuild turns top-level constants and classes into `var`, and V8
 * assumes that every `var` and function at the top of a module is reassigned, so optimised code loads
 * and checks them at each use. In a function it knows which never are. The script must have no
 * `import` or `export` statement, so it must be one file.
 */
const inFunctionScope: BuildOptions = {
  splitting: false,
  banner: { js: `${commonJsGlobals}\n(function () {` },
  footer: { js: '})();' },
}

/**
 * Rewrites each file of meshctl as a script that evaluates to a CommonJS module's function, for
 * `meshctl/launcher.ts`. esbuild splits only ES modules, and V8 caches only a script after its run.
 */
async function rewriteAsScripts({ outputs }: Metafile): Promise<void> {
  const files = Object.keys(outputs).filter((file) => file.endsWith('.js'))
  for (const file of files.map((it) => resolve(productRoot, it))) {
    const { code } = await transform(readFileSync(file), {
      ...whitespaceOptions,
      format: 'cjs',
      supported: { 'dynamic-import': false },
      define: { 'import.meta': '__meta' },
      banner: '(function (module, require, __meta) { "use strict";',
      footer: '})',
    })
    writeFileSync(file, code)
  }
}

/**
 * With code splitting, `import()` of a CommonJS library gives only `default`, while Node also gives
 * its named exports. So such an import goes through a module that lists the names that Node finds.
 */
const namedDynamicImports: Plugin = {
  name: 'named-dynamic-imports',
  setup(bundler) {
    const namespace = 'dynamic-import'
    bundler.onResolve({ filter: /^[^.#]/ }, ({ kind, path, importer }) =>
      kind === 'dynamic-import' && !isBuiltin(path) && !importer.includes('/node_modules/')
        ? { namespace, path: `${path}.mjs`, pluginData: path }
        : undefined,
    )
    bundler.onLoad({ filter: /./, namespace }, async ({ pluginData }) => {
      const library = String(pluginData)
      const names = Object.keys((await import(library)) as object)
      const list = names.filter((name) => /^[\w$]+$/.test(name)).join(', ')
      return { contents: `export { ${list} } from '${library}'`, resolveDir: productRoot }
    })
  },
}

/**
 * Loads a built-in module when one of its exports is first used. An `import` would load it at the
 * start and read all of its lazy exports: `node:http` alone then loads WebSocket and `fetch`.
 */
const lazyBuiltins: Plugin = {
  name: 'lazy-builtins',
  setup(bundler) {
    const namespace = 'builtin'
    const filter = new RegExp(`^(?:node:.+|${builtinModules.join('|')})$`)
    bundler.onResolve({ filter }, ({ kind, path }) =>
      kind === 'import-statement' ? { namespace, path } : undefined,
    )
    bundler.onLoad({ filter: /./, namespace }, ({ path }) => {
      const load = `process.getBuiltinModule('${path}')`
      const builtin = process.getBuiltinModule(path)
      // A function, `process` or `cluster` is called or changed, so it must be the real object.
      if (typeof builtin === 'function' || builtin instanceof EventEmitter) {
        return { contents: `module.exports = ${load}` }
      }
      // esbuild gives each importer an object with this prototype. An export that has been read
      // becomes a property of that object, so later reads cost nothing.
      const get = `(_, name, importer) => {
        const value = ${load}[name]
        Object.defineProperty(importer, name, { value })
        return value
      }`
      return { contents: `module.exports = Object.create(new Proxy({}, { get: ${get} }))` }
    })
  },
}

/**
 * Leaves out dockerode's SSH transport and its gRPC client for BuildKit, which it loads at its
 * start. meshd reaches the engine only through a Unix socket, and builds no images.
 */
export const withoutUnusedDockerode: Plugin = {
  name: 'without-unused-dockerode',
  setup(bundler) {
    const filter = /\/(?:docker-modem\/lib\/ssh|dockerode\/lib\/(?:session|buildkit))\.js$/
    bundler.onLoad({ filter }, () => ({
      contents: `module.exports = () => { throw new Error('this part of dockerode is not bundled') }`,
    }))
  },
}

/** Leaves out the builder of the dashboard's browser code, which only a checkout loads. */
const withoutUiBuilder: Plugin = {
  name: 'without-ui-builder',
  setup(bundler) {
    bundler.onResolve({ filter: /\/build-ui\.ts$/ }, () => ({ external: true }))
  },
}

const whitespaceOptions = { minifyWhitespace: true, lineLimit: 200 } as const

/** What all scripts of the product have in common. */
const scriptOptions: BuildOptions = {
  ...whitespaceOptions,
  splitting: true,
  legalComments: 'linked',
  plugins: [namedDynamicImports, lazyBuiltins, withoutUnusedDockerode, withoutUiBuilder],
  chunkNames: 'lib/[name]-[hash]',
  banner: { js: commonJsGlobals },
}

/**
 * Writes `lib`, `THIRD-PARTY-LICENSES` and `sbom.cdx.json` into `directory`.
 *
 * Each script is bundled by itself, so it
 * holds only the code that it uses, and what it imports on demand goes into chunks. V8 keeps the
 * source text in memory, so comments and white space are removed. Names stay, for stack traces.
 *
 * @returns esbuild's description of the files, by the source of their script.
 * @throws Error if esbuild reports an error or a warning.
 */
export async function writeBundle(
  directory: string,
  version = productVersion,
): Promise<Map<string, Metafile>> {
  const builds = Object.values(entrySources).map(async (source) => {
    const isMeshctl = source === entrySources.meshctl
    const metafile = await bundleScript(directory, source, {
      ...scriptOptions,
      ...(isMeshctl && { chunkNames: 'lib/meshctl-[name]-[hash]', banner: {} }),
      ...(source === entrySources.ingressWorker && inFunctionScope),
    })
    if (isMeshctl) await rewriteAsScripts(metafile)
    return [source, metafile] as const
  })
  const metafiles = new Map(await Promise.all(builds))
  await bundleScript(directory, whoamiSource, {})
  await addDashboardAndNotices(directory, { name: 'meshd', version }, [...metafiles.values()])
  return metafiles
}

/** Like `writeBundle`, with only meshctl, in one file. */
export async function writeClientBundle(directory: string, version: string): Promise<void> {
  const options = { ...scriptOptions, splitting: false }
  const metafile = await bundleScript(directory, entrySources.meshctl, options)
  await addDashboardAndNotices(directory, { name: 'meshctl', version }, [metafile])
}

async function bundleScript(
  directory: string,
  source: string,
  options: BuildOptions,
): Promise<Metafile> {
  const { metafile, warnings } = await build({
    target: 'esnext',
    entryPoints: [{ in: source, out: bundledPath(source).slice(0, -'.js'.length) }],
    ...options,
    absWorkingDir: productRoot,
    outdir: directory,
    bundle: true,
    platform: 'node',
    format: 'esm',
    metafile: true,
    logLevel: 'warning',
  })
  if (warnings.length > 0) throw new Error(`esbuild: ${warnings[0]?.text}`)
  return metafile
}

/** Writes the dashboard's browser code, and describes the libraries of that code and of `scripts`. */
async function addDashboardAndNotices(
  directory: string,
  product: BundledProduct,
  scripts: readonly Metafile[],
): Promise<void> {
  const ui = await buildUi()
  mkdirSync(join(directory, dashboardPath), { recursive: true })
  for (const [name, data] of ui.files) writeFileSync(join(directory, dashboardPath, name), data)

  const inputs = scripts.flatMap((metafile) => Object.keys(metafile.inputs))
  const libraries = librariesOf([...inputs, ...ui.inputs])
  writeFileSync(join(directory, 'THIRD-PARTY-LICENSES'), licensesOf(libraries))
  writeFileSync(join(directory, 'sbom.cdx.json'), billOfMaterials(product, libraries))
}
