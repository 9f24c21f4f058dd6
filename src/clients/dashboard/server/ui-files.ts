import { readdirSync, readFileSync } from 'node:fs'
import type { ServerResponse } from 'node:http'
import { extname, join } from 'node:path'
import { builtDashboard } from '#platform/runtime/paths.ts'
import type { UiBundle } from './build-ui.ts'
import { refusal, sendBody } from './messages.ts'

const contentTypes: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.svg': 'image/svg+xml',
}

/**
 * The files of the browser code, in memory, so a request never names a path on disk. A release
 * reads them at the start, and is not disturbed by an upgrade. A checkout builds them again for each
 * load of the page.
 */
export class UiFiles {
  #files: Promise<UiBundle['files']> | null =
    builtDashboard === null ? null : Promise.resolve(readFolder(builtDashboard))

  /**
   * Responds with the file at the URL path `path`. `/` is `index.html`.
   *
   * @throws ClientError 404 if there is no such file.
   */
  async send(path: string, res: ServerResponse): Promise<void> {
    if (this.#files === null || (builtDashboard === null && path === '/')) {
      this.#files = import('./build-ui.ts').then(async ({ buildUi }) => (await buildUi()).files)
    }
    const name = path === '/' ? 'index.html' : path.slice(1)
    const content = (await this.#files).get(name)
    const type = contentTypes[extname(name)]
    if (content === undefined || type === undefined) {
      throw refusal(404, 'not-found', `page not found: ${path}`)
    }
    sendBody(res, 200, type, content)
  }
}

const readFolder = (folder: string): UiBundle['files'] =>
  new Map(readdirSync(folder).map((name) => [name, readFileSync(join(folder, name))]))
