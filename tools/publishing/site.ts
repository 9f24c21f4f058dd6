// Builds the documents into a site with VitePress. `site/.vitepress` has its configuration.

import { cpSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { copyDocuments } from '../packaging/archives.ts'
import { installProject, run } from '../packaging/build-tools.ts'
import { readSourceFile } from '../packaging/release.ts'

/** The folders of the published folder that belong to the site. */
export const siteFolders: readonly string[] = ['assets', 'docs']

/** The pages whose commands have placeholders for the address and the version. */
const downloadPages = ['docs/install.md', 'SECURITY.md']

/** A group of VitePress's sidebar. */
interface SidebarGroup {
  readonly text: string
  readonly items: readonly { readonly text: string; readonly link: string }[]
}

const readPage = (page: string): string => readSourceFile(`docs/${page}`)

const headingOf = (markdown: string): string =>
  /^#+ (.+)/m.exec(markdown)?.[1]?.replaceAll('`', '') ?? ''

/**
 * Derives the navigation from the index of the documents: a group for each section, with the pages
 * that the section is the first to link, under their own titles.
 */
function readSidebar(): SidebarGroup[] {
  const groups: SidebarGroup[] = []
  const listed = new Set<string>()
  for (const section of readPage('README.md').split(/^(?=## )/m)) {
    const pages = new Set(section.match(/(?<=\]\()\w[\w/.-]*\.md/g)).difference(listed)
    for (const page of pages) listed.add(page)

    const items = [...pages].map((page) => ({
      text: headingOf(readPage(page)),
      link: `/docs/${page.replace(/(?:README)?\.md$/, '')}`,
    }))
    if (items.length > 0) groups.push({ text: headingOf(section), items })
  }
  return groups
}

/**
 * Writes the site into the new folder `outDir`, for publication at `url`.
 *
 * @throws Error if VitePress fails.
 */
export async function buildSite(outDir: string, url: string, version: string): Promise<void> {
  using work = mkdtempDisposableSync(join(tmpdir(), 'meshd-site-'))
  const project = await installProject('tools/publishing/site', work.path)
  const pages = join(project, 'pages')
  copyDocuments(pages)
  for (const path of downloadPages.map((page) => join(pages, page))) {
    const text = readFileSync(path, 'utf8')
    writeFileSync(path, text.replaceAll('RELEASE_URL', url).replaceAll('VERSION', version))
  }

  const inputs = { base: new URL(`${url}/`).pathname, version, sidebar: readSidebar() }
  writeFileSync(join(project, '.vitepress/inputs.json'), JSON.stringify(inputs))
  const vitepress = 'node_modules/vitepress/bin/vitepress.js'
  await run(process.execPath, [vitepress, 'build', '--outDir', outDir], project)

  // The pages link the examples' files.
  cpSync(pages, outDir, { recursive: true, filter: (path) => !path.endsWith('.md') })
}
