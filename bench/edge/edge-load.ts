// The load of the edge benchmark: h2load with TLS 1.3, X25519, AES-128-GCM and a browser's fields.
import { runProgram, sleep } from '#test/support/daemon.ts'
import { countWakeUps } from '#test/support/load/process-cost.ts'
import { readBackendCounters } from '../ingress/nginx.ts'
import { cpuSecondsOf, type ProxyUnderTest } from '../ingress/proxy-under-test.ts'
import { loadedHost } from './edge-proxies.ts'

/** The result of one measurement. */
export interface EdgeSample {
  /** CPU microseconds per request. */
  readonly costUs: number
  /** The cost falls as this rises, because a thread that has slept finds cold caches. */
  readonly requestsPerWakeUp: number
  readonly failed: number
}

type Cost = Omit<EdgeSample, 'failed'>

/** Loads a proxy for `seconds`. `backend` is the server behind it. */
export type EdgeLoad = (
  proxy: ProxyUnderTest,
  backend: string,
  seconds: number,
) => Promise<EdgeSample>

export const cipher = 'TLS_AES_128_GCM_SHA256'
export const browserFields: Readonly<Record<string, string>> = {
  'user-agent': 'Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 Chrome/140.0.0.0 Safari/537.36',
  accept: 'text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8',
  'accept-encoding': 'gzip, deflate, br, zstd',
  'accept-language': 'en-US,en;q=0.9',
  referer: `https://${loadedHost}/`,
  'sec-fetch-dest': 'document',
  'sec-fetch-mode': 'navigate',
  'sec-fetch-site': 'same-origin',
  cookie: 'session=0123456789abcdef0123456789abcdef',
}
/** Time for the connections to open, which is not measured. */
const openingMs = 700
/** The load goes on for this long after the measurement. */
const closingMs = 200
/** How long h2load may outlast its duration before it is stopped. */
const maxOverrunMs = 10_000
const connectionsPerBatch = 100

/** Sends requests on open connections, each as soon as the previous one has its response. */
export const requestLoad =
  (...args: string[]): EdgeLoad =>
  async (proxy, backend, seconds) => {
    const measure = async (): Promise<Cost> => {
      await sleep(openingMs)
      return costOf(proxy, backend, () => sleep(seconds * 1000))
    }
    const durationMs = openingMs + seconds * 1000 + closingMs
    const load = h2load(proxy, [`-D${durationMs}ms`, ...args], durationMs + maxOverrunMs)
    const [failed, cost] = await Promise.all([load, measure()])
    return { ...cost, failed }
  }

/** Opens connections of one request each. A new h2load has no session, so none is resumed. */
export const handshakeLoad: EdgeLoad = async (proxy, backend, seconds) => {
  const args = ['--h1', `-c${connectionsPerBatch}`, `-n${connectionsPerBatch}`]
  const endMs = performance.now() + seconds * 1000
  let failed = 0
  const cost = await costOf(proxy, backend, async () => {
    while (performance.now() < endMs) failed += await h2load(proxy, args)
  })
  return { ...cost, failed }
}

/** Whether the proxy answers a request over HTTP/1.1. */
export const isServing = async (proxy: ProxyUnderTest): Promise<boolean> =>
  (await h2load(proxy, ['--h1', '-n1'])) === 0

async function costOf(
  proxy: ProxyUnderTest,
  backend: string,
  run: () => Promise<unknown>,
): Promise<Cost> {
  const wakeUps = (): number => proxy.pids.reduce((sum, pid) => sum + countWakeUps(pid), 0)
  const before = await readBackendCounters(backend)
  const cpuBefore = cpuSecondsOf(proxy)
  const wakeUpsBefore = wakeUps()
  await run()
  const requests = (await readBackendCounters(backend)).requests - before.requests - 1
  return {
    costUs: ((cpuSecondsOf(proxy) - cpuBefore) * 1e6) / requests,
    requestsPerWakeUp: requests / (wakeUps() - wakeUpsBefore),
  }
}

/** Returns the number of requests that failed. */
async function h2load(
  { addresses }: ProxyUnderTest,
  args: readonly string[],
  timeoutMs?: number,
): Promise<number> {
  const url = `https://${loadedHost}/small`
  const report = await loadAsBrowser(addresses.http ?? '', [...args, url], {}, timeoutMs)
  return Number(/ (\d+) failed,/.exec(report)?.[1])
}

/**
 * Runs h2load against `address`, and returns its report. `fields` replace those of a browser.
 *
 * @throws Error if h2load fails or times out.
 */
export async function loadAsBrowser(
  address: string,
  args: readonly string[],
  fields: Readonly<Record<string, string>> = {},
  timeoutMs = 120_000,
): Promise<string> {
  const headers = Object.entries({ ...browserFields, ...fields })
  const { code, stdout, stderr } = await runProgram(
    'h2load',
    [
      ...headers.map(([name, value]) => `--header=${name}: ${value}`),
      '--groups=X25519',
      `--tls13-ciphers=${cipher}`,
      `--connect-to=${address}`,
      ...args,
    ],
    { timeoutMs },
  )
  if (code !== 0) throw new Error(`h2load exited with ${code}: ${stderr}`)
  return stdout
}
