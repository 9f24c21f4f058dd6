// Describes the libraries in a release: their licences, and a software bill of materials.
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { productRoot } from '#platform/runtime/paths.ts'

interface Library {
  readonly name: string
  readonly version: string
  /** An SPDX expression. Old packages have none, or an object. */
  readonly license?: unknown
  readonly folder: string
}

/** Lists the npm packages to which the input files of a bundle belong. */
export function librariesOf(inputs: readonly string[]): Library[] {
  const folders = inputs.flatMap(
    (input) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(input)?.[0] ?? [],
  )
  return [...new Set(folders)].toSorted().map((path) => {
    const folder = join(productRoot, path)
    return {
      ...(JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')) as Library),
      folder,
    }
  })
}

/** Returns the text of `THIRD-PARTY-LICENSES`. */
export const licensesOf = (libraries: readonly Library[]): string =>
  libraries
    .map(({ name, version, license, folder: cwd }) => {
      const title = [name, version, license].filter((part) => typeof part === 'string').join(' ')
      const files = globSync('{LICEN[SC]E,[Ll]icen[sc]e,NOTICE}*', { cwd }).toSorted()
      const texts = files.map((file) => readFileSync(join(cwd, file), 'utf8'))
      return [`== ${title} ==`, ...texts].join('\n\n')
    })
    .join('\n\n')

/** What a bundle belongs to. The packages of meshd include Node, and the package of meshctl does not. */
export interface BundledProduct {
  readonly name: 'meshd' | 'meshctl'
  readonly version: string
}

const { node } = process.versions
const nodeComponent = {
  type: 'platform',
  name: 'node',
  version: node,
  purl: `pkg:generic/node@${node}`,
  cpe: `cpe:2.3:a:nodejs:node.js:${node}:*:*:*:*:*:*:*`,
}

/**
 * Returns a bill of materials in CycloneDX 1.6 (ECMA-424). `npm sbom` would describe the checkout,
 * which has packages that the bundle leaves out, and lists the dashboard's as development tools.
 * It has no time or serial number, so that two builds are equal.
 */
export function billOfMaterials(product: BundledProduct, libraries: readonly Library[]): string {
  const components = new Map(
    libraries.map(({ name, version: own, license }) => {
      const purl = `pkg:npm/${name.replace('@', '%40')}@${own}`
      const licenses = typeof license === 'string' ? [{ expression: license }] : []
      return [purl, { type: 'library', name, version: own, purl, licenses }]
    }),
  )
  const runtimes = product.name === 'meshd' ? [nodeComponent] : []
  const document = {
    bomFormat: 'CycloneDX',
    specVersion: '1.6',
    version: 1,
    metadata: { component: { type: 'application', ...product } },
    components: [...runtimes, ...components.values()],
  }
  return `${JSON.stringify(document, null, 2)}\n`
}
