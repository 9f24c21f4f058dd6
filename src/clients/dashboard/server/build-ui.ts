// Bundles the browser code. A release holds the result, and neither this file nor esbuild.
import { globSync, readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { build } from 'esbuild'
import { productRoot } from '#platform/runtime/paths.ts'

const sourceFolder = join(productRoot, 'src/clients/dashboard/ui')

export interface UiBundle {
  /** The content of each built file by its name, such as `main.js`. */
  readonly files: ReadonlyMap<string, Uint8Array>
  /** The source files, relative to the checkout. */
  readonly inputs: readonly string[]
}

/**
 * Builds the dashboard's files in memory.
 *
 * @throws Error if esbuild reports an error or a warning.
 */
export async function buildUi(): Promise<UiBundle> {
  const { outputFiles, metafile, warnings } = await build({
    entryPoints: [join(sourceFolder, 'main.tsx')],
    absWorkingDir: productRoot,
    outdir: 'dashboard',
    write: false,
    bundle: true,
    minify: true,
    format: 'esm',
    target: 'es2022',
    metafile: true,
    logLevel: 'silent',
  })
  if (warnings.length > 0) throw new Error(`esbuild: ${warnings[0]?.text}`)
  const files = new Map<string, Uint8Array>()
  for (const { path, contents } of outputFiles) files.set(basename(path), contents)
  for (const name of globSync('*.{html,svg}', { cwd: sourceFolder })) {
    files.set(name, readFileSync(join(sourceFolder, name)))
  }
  return { files, inputs: Object.keys(metafile.inputs) }
}
