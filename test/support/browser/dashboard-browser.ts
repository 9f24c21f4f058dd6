// A real `meshctl dashboard`, and Debian's Chromium signed in to it.
import axe from 'axe-core'
import { chromium, type Browser, type BrowserContextOptions, type Page } from 'playwright-core'
import which from 'which'
import { eventually } from '../eventually.ts'
import { meshctl } from '../fakes/fake-io.ts'

/** Starts Chromium. Its sandbox is off, because it does not work for root. */
export const launchChromium = (): Promise<Browser> =>
  chromium.launch({
    executablePath: which.sync('chromium'),
    args: ['--disable-gpu', '--no-zygote'],
    timeout: 180_000,
  })

/** `meshctl dashboard`, running in this process. */
export interface RunningDashboard extends AsyncDisposable {
  /** The latest address that it printed. Each one signs in one browser. */
  address(): string
}

/** Runs `meshctl ARGS`, which must be the `dashboard` command, until it is disposed. */
export async function runDashboard(
  socketPath: string,
  args: readonly string[] = ['dashboard'],
  env: Readonly<Record<string, string>> = {},
): Promise<RunningDashboard> {
  const interrupt = new AbortController()
  let output = ''
  const onOutput = (text: string): void => void (output += text)
  const options = { speedup: 1, env, interrupt: interrupt.signal, onOutput }
  const exited = meshctl(socketPath, [...args, '--no-open'], options)
  const address = (): string => {
    const latest = output.match(/http:\S+#token=\S+/g)?.at(-1)
    if (latest === undefined) throw new Error(`no address was printed: ${output}`)
    return latest
  }
  await eventually(address)
  const stop = async (): Promise<void> => {
    interrupt.abort()
    await exited
  }
  return { address, [Symbol.asyncDispose]: stop }
}

/** A tab, with what went wrong in it. */
export interface DashboardTab {
  readonly page: Page
  /** Uncaught exceptions, CSP violations, script dialogs, and requests to other origins. */
  readonly faults: readonly string[]
}

/** Opens `address` in a new profile. */
export async function openTab(
  browser: Browser,
  address: string,
  options: BrowserContextOptions = {},
): Promise<DashboardTab> {
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ...options })
  context.setDefaultTimeout(90_000)
  const page = await context.newPage()
  const faults: string[] = []
  page.on('pageerror', (error) => faults.push(`exception: ${error.stack}`))
  page.on('console', (message) => {
    const text = message.text()
    if (/Content.Security.Policy|Trusted/i.test(text)) faults.push(`CSP: ${text}`)
  })
  page.on('dialog', (dialog) => {
    faults.push(`dialog: ${dialog.message()}`)
    void dialog.dismiss()
  })
  page.on('request', (request) => {
    if (!request.url().startsWith(new URL(address).origin)) faults.push(`request: ${request.url()}`)
  })
  await page.goto(address)
  return { page, faults }
}

/** Returns what axe-core finds against the accessibility of the page. */
export async function findViolations(page: Page): Promise<string[]> {
  await page.evaluate(`if (!window.axe) { ${axe.source} }`)
  const run = async (options: axe.RunOptions): Promise<axe.Result[]> => {
    const script = `axe.run(${JSON.stringify({ preload: false, ...options })})`
    return (await page.evaluate<axe.AxeResults>(script)).violations
  }
  const styleElided = (css: string): Promise<void> =>
    page.locator('.elided').evaluateAll((all, text) => {
      for (const element of all) element.style.cssText = text
    }, css)

  // axe reads the two flex items of an elided name as two words, although they show as one. So this
  // rule sees each name inline, and small enough to fit.
  const labelRule = 'label-content-name-mismatch'
  const violations = await run({ rules: { [labelRule]: { enabled: false } } })
  await styleElided('display: inline; font-size: 50%')
  violations.push(...(await run({ runOnly: [labelRule] })))
  await styleElided('')

  return violations.flatMap(({ id, nodes }) =>
    nodes.map(({ html, failureSummary }) => `${id}: ${html}: ${failureSummary}`),
  )
}

/** Goes to a page of the dashboard, such as `#/services`, and waits until all of it has loaded. */
export async function showPage(page: Page, hash: string, heading: string): Promise<void> {
  await page.evaluate((next) => void (location.hash = next), hash)
  await page.locator('h1').getByText(heading, { exact: true }).waitFor()
  await page.locator('.loading').first().waitFor({ state: 'detached' })
}
