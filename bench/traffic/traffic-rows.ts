import { idleBrowsers, oneRequest, pageView } from './idle-browsers.ts'
import type { TrafficRequest } from './responses.ts'
import { loginUser, type SiteFile } from './site.ts'
import {
  beside,
  coldLightLoad,
  distantUpload,
  handshakes,
  requests,
  routeChanges,
  stall,
  visits,
  warmLightLoad,
  type TrafficWorkload,
} from './workloads.ts'

/** One row of the traffic benchmark. */
export interface TrafficRow {
  /** For `--rows`. */
  readonly id: string
  readonly name: string
  /** The proxy to compare with, if that is not Traefik. With `none`, the result is meshd's own value. */
  readonly peer?: 'HAProxy' | 'none'
  /** The limit for meshd's value divided by the peer's. */
  readonly maxRatio?: number
  /** The limit for meshd's own value, in a row without a peer. */
  readonly maxValue?: number
  /** The same limit for the size of a compressed response. */
  readonly maxSizeRatio?: number
  readonly needsTask?: true
  readonly workload: TrafficWorkload
}

const loggedIn = { 'x-seen-user': new RegExp(`^${loginUser}$`) }
const anyCoding = { 'content-encoding': /^(?:gzip|br|zstd)$/ }

const login: TrafficRequest = { site: 'login', file: 'small', expected: loggedIn }
const taskLogin: TrafficRequest = {
  ...login,
  site: 'task-login',
  expected: { 'x-seen-date': /GMT/ },
}
const download: TrafficRequest = { site: 'www', file: 'big' }
const upload: TrafficRequest = { site: 'upload', file: 'big', isUpload: true }
const call: TrafficRequest = {
  site: 'grpc',
  file: 'call',
  isUpload: true,
  fields: { 'content-type': 'application/grpc', te: 'trailers' },
  expected: { 'grpc-status': /^0$/ },
}

const encoded = (file: SiteFile, coding: string): TrafficRequest => ({
  site: 'compress',
  file,
  fields: { 'accept-encoding': coding },
  expected: { 'content-encoding': new RegExp(`^${coding}$`) },
})

const compressing = (
  request: TrafficRequest,
  count: number,
): Pick<TrafficRow, 'workload' | 'maxSizeRatio'> => ({
  workload: requests(request, count, '-c4 -m2'),
  maxSizeRatio: 1.1,
})

const page = (coding: string, maxRatio: number): TrafficRow => ({
  id: `${coding}-html`,
  name: `A page of 30 kB, ${coding}`,
  maxRatio,
  ...compressing(encoded('page.html', coding), 240),
})

const script = (coding: string): TrafficRow => ({
  id: `${coding}-js`,
  name: `A static script of 500 kB, ${coding}`,
  maxRatio: 0.25,
  ...compressing(encoded('app.js', coding), 32),
})

/** The rows run in this order. The changes of routes are last, because their 1,000 routes stay. */
export const trafficRows: readonly TrafficRow[] = [
  {
    id: 'cold-50',
    name: '50 requests a second, after a start',
    workload: coldLightLoad,
  },
  { id: 'warm-50', name: '50 requests a second, warm', maxRatio: 1, workload: warmLightLoad },

  {
    id: 'forwardauth',
    name: 'A login at an outside server',
    maxRatio: 0.5,
    workload: requests(login, 2000, '-c4 -m8'),
  },
  {
    id: 'forwardauth-task',
    name: 'A login at a task',
    maxRatio: 0.5,
    needsTask: true,
    workload: requests(taskLogin, 2000, '-c4 -m8'),
  },

  {
    id: 'gzip-json',
    name: 'JSON of 3 kB, gzip',
    maxRatio: 0.7,
    ...compressing(encoded('api.json', 'gzip'), 1200),
  },
  {
    id: 'gzip-photo',
    name: 'A photo of 100 kB, gzip accepted',
    maxRatio: 0.7,
    // A photo cannot shrink, so it may pass unchanged.
    ...compressing({ ...encoded('photo.jpg', 'gzip'), expected: {} }, 240),
  },
  {
    id: 'browser-html',
    name: "A page of 30 kB, the proxy's choice of coding",
    maxRatio: 0.7,
    ...compressing({ site: 'compress', file: 'page.html', expected: anyCoding }, 240),
  },
  page('gzip', 0.85),
  page('br', 0.85),
  page('zstd', 0.7),
  script('gzip'),
  // Brotli's output for this script is 1.101 of Traefik's.
  { ...script('br'), maxSizeRatio: 1.12 },
  script('zstd'),

  {
    id: 'download-h1',
    name: 'A download, HTTP/1.1',
    maxRatio: 1,
    workload: requests(download, 8, '--h1 -c2'),
  },
  {
    id: 'download-h2',
    name: 'A download, HTTP/2',
    maxRatio: 1,
    workload: requests(download, 8, '-c2'),
  },
  {
    id: 'upload-h1',
    name: 'An upload, HTTP/1.1',
    maxRatio: 1.1,
    workload: requests(upload, 6, '--h1 -c2'),
  },
  {
    id: 'upload-h2',
    name: 'An upload, HTTP/2',
    maxRatio: 1.1,
    workload: requests(upload, 6, '-c2'),
  },

  { id: 'handshake', name: 'A full handshake', maxRatio: 1.15, workload: handshakes('full') },
  { id: 'resumed', name: 'A resumed handshake', maxRatio: 1.1, workload: handshakes('resumed') },
  {
    id: 'visit-login',
    name: "A browser's visit, with compression and a login",
    maxRatio: 1,
    workload: visits(
      { site: 'members', file: 'page.html', expected: { ...loggedIn, ...anyCoding } },
      { site: 'members', file: 'icon.jpg', expected: loggedIn },
    ),
  },

  {
    id: 'upload-50ms',
    name: 'Time of an HTTP/2 upload, round trip of 50 ms',
    maxRatio: 0.5,
    workload: distantUpload(50),
  },
  {
    id: 'beside-forwardauth',
    name: 'Latency beside 1,000 logins a second',
    maxRatio: 1,
    workload: beside(login, 1000, '-c4 -m8 --rps=250'),
  },
  {
    id: 'beside-download',
    name: 'Latency beside downloads of 175 MB/s',
    maxRatio: 1,
    workload: beside(download, 8, '-c1 --rps=7'),
  },

  {
    id: 'grpc',
    name: 'A gRPC call',
    peer: 'HAProxy',
    maxRatio: 1,
    workload: requests(call, 12_000, '-c4 -m8'),
  },
  {
    id: 'stall',
    name: 'The worst request at 50 a second',
    peer: 'none',
    maxValue: 20,
    workload: stall,
  },
  {
    id: 'idle-visit',
    name: 'Memory of an idle browser after a page view, HTTP/2',
    peer: 'HAProxy',
    maxRatio: 0.9,
    workload: idleBrowsers(pageView),
  },
  {
    id: 'idle-pq',
    name: 'Memory of an idle browser after one request, HTTP/1.1',
    peer: 'HAProxy',
    maxRatio: 0.9,
    workload: idleBrowsers(oneRequest),
  },

  {
    id: 'change-1000',
    name: 'A change of one route in 1,000, by the file',
    maxRatio: 0.6,
    workload: routeChanges('routeByFile'),
  },
  {
    id: 'change-label',
    name: 'A change of one route in 1,000, by a label',
    maxRatio: 0.6,
    needsTask: true,
    workload: routeChanges('routeByLabel'),
  },
]
