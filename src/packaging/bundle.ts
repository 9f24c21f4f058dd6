// Bundles the entry scripts with their libraries, and collects the licences of those libraries.

import { globSync, readFileSync, writeFileSync } from 'node:fs'
import { isBuiltin } from 'node:module'
import { join } from 'node:path'
import { build, type BuildOptions, type Plugin } from 'esbuild'
import { bundledPath, entrySources, productRoot, whoamiSource } from '../runtime/paths.ts'

/** CommonJS libraries expect these, and an ES module does not have them. */
const commonJsGlobals = `import { createRequire as __createRequire } from 'node:module';
const { url: __moduleUrl, dirname: __dirname } = import.meta, require = __createRequire(__moduleUrl);`

/**
 * With code splitting, `import()` of a CommonJS library gives only `default`, while Node also gives
 * its named exports. So such an import goes through a module that lists the names that Node finds.
 */
const namedDynamicImports: Plugin = {
  name: 'named-dynamic-imports',
  setup(bundler) {
    const namespace = 'dynamic-import'
    bundler.onResolve({ filter: /^[^.]/ }, ({ kind, path, importer }) =>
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
 * Writes `lib` and `THIRD-PARTY-LICENSES` into `directory`. Code that several scripts use, or that
 * is imported on demand, goes into chunks, so each process loads only what it uses. Nothing is
 * minified, so stack traces stay readable.
 *
 * @throws Error if esbuild reports an error or a warning.
 */
export async function writeBundle(directory: string): Promise<void> {
  const bundle = async (sources: readonly string[], options: BuildOptions): Promise<string[]> => {
    const { metafile, warnings } = await build({
      ...options,
      entryPoints: sources.map((source) => ({
        in: source,
        out: bundledPath(source).slice(0, -'.js'.length),
      })),
      absWorkingDir: productRoot,
      outdir: directory,
      bundle: true,
      platform: 'node',
      format: 'esm',
      target: 'esnext',
      metafile: true,
      logLevel: 'warning',
    })
    if (warnings.length > 0) throw new Error(`esbuild: ${warnings[0]?.text}`)
    return Object.keys(metafile.inputs)
  }
  const inputs = await bundle(Object.values(entrySources), {
    splitting: true,
    plugins: [namedDynamicImports],
    chunkNames: 'lib/[name]-[hash]',
    banner: { js: commonJsGlobals },
    // The optional addons of ssh2, which dockerode imports. It works without them.
    external: ['*.node', 'cpu-features'],
  })
  await bundle([whoamiSource], {})
  writeFileSync(join(directory, 'THIRD-PARTY-LICENSES'), licensesOf(inputs))
}

function licensesOf(inputs: readonly string[]): string {
  const folders = inputs.flatMap(
    (input) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(input)?.[0] ?? [],
  )
  return [...new Set(folders)]
    .toSorted()
    .map((folder) => {
      const cwd = join(productRoot, folder)
      const read = (file: string): string => readFileSync(join(cwd, file), 'utf8')
      const { name, version, license } = JSON.parse(read('package.json')) as Record<string, unknown>
      const title = [name, version, license].filter((part) => typeof part === 'string').join(' ')
      const texts = globSync('{LICEN[SC]E,[Ll]icen[sc]e,NOTICE}*', { cwd }).toSorted().map(read)
      return [`== ${title} ==`, ...texts].join('\n\n')
    })
    .join('\n\n')
}
