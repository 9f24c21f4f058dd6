// Follows the links of a static site.
import type { Page } from 'playwright-core'

/** What a crawl has found. */
export interface CrawlResult {
  /** The addresses that answered. */
  readonly found: readonly string[]
  /** Each link to a missing file or section, as `PAGE -> LINK`. */
  readonly broken: readonly string[]
}

/** Fetches all that the open page leads to on its own server, with the browser's parser. */
export const crawlSite = (page: Page): Promise<CrawlResult> =>
  page.evaluate(async () => {
    const referrers = new Map([[location.href, 'the start']])
    const documents = new Map<string, Document>()

    async function load(address: string): Promise<void> {
      const response = await fetch(address)
      const text = await response.text()
      if (!response.ok) return

      const isPage = response.headers.get('content-type')?.startsWith('text/html')
      const parsed = new DOMParser().parseFromString(isPage ? text : '', 'text/html')
      documents.set(address, parsed)
      for (const element of parsed.querySelectorAll('[href], [src]')) {
        const link = new URL(
          element.getAttribute('href') ?? element.getAttribute('src') ?? '',
          address,
        )
        if (link.origin === location.origin) referrers.set(link.href, address)
      }
    }

    const broken: string[] = []
    for (const [link, referrer] of referrers) {
      const [address = '', anchor] = link.split('#')
      if (!documents.has(address)) await load(address)
      const parsed = documents.get(address)
      const target = anchor ? parsed?.getElementById(anchor) : parsed
      if (!target) broken.push(`${referrer} -> ${link}`)
    }
    return { found: [...documents.keys()], broken }
  })
