// The page of one stack, with its services and releases, and the notices about releases that wait for a person.
import type { JSX } from 'preact'
import { abbreviateImage } from '#model/formats/image-reference.ts'
import type { ReleaseRecord, ReleaseSummary } from '#model/responses/releases.ts'
import { countOf } from '../logic/format.ts'
import { bySeverity, labelOf } from '../logic/health.ts'
import { stackHref } from '../logic/location.ts'
import { usePolled } from '../polling.ts'
import { services } from '../store.ts'
import {
  Empty,
  Health,
  Loaded,
  Notice,
  PageHeader,
  Panel,
  RelativeTime,
  Table,
  WithCode,
  type TableColumn,
} from './elements.tsx'
import { ServiceTable, StatsNotice, useRouting, WithServices } from './service-table.tsx'

const refreshMs = 3000
const maxNotices = 5
const maxListedChanges = 8

/** The page of the stack with this name. */
export function StackPage({ name }: { name: string }): JSX.Element {
  const members = services.value.filter(({ Stack }) => Stack === name)
  const routing = useRouting()
  const history = usePolled(refreshMs, 'GET /mesh/releases/{}', name)
  if (members.length === 0) {
    return (
      <Empty level="h1" title={`There is no stack ${name}`}>
        It may have been removed. <a href="#/services">See all stacks</a>.
      </Empty>
    )
  }

  const [newest] = history.data ?? []
  return (
    <>
      <PageHeader title={name} note={`Stack · ${countOf(members.length, 'service')}`} />
      {newest?.Health.Remedy !== undefined && <ReleaseNotice release={newest} />}
      <StatsNotice />
      <Panel title="Services">
        <ServiceTable label="Services" services={members} routing={routing} />
      </Panel>
      <Panel title="Releases">
        <Loaded from={history} what="the releases">
          {(rows) =>
            rows.length === 0 ? (
              <Empty title="No releases">
                Only <code>meshctl stack deploy</code> makes one.
              </Empty>
            ) : (
              <Table
                label="Releases"
                class="paths releases"
                columns={columns}
                rows={rows}
                keyOf={({ Number }) => String(Number)}
              />
            )
          }
        </Loaded>
      </Panel>
    </>
  )
}

/** A notice for each release that has paused or failed, the paused ones first. `stack` selects one stack. */
export function StuckReleases({ stack }: { stack?: string }): JSX.Element {
  const { data: all = [] } = usePolled(refreshMs, 'GET /mesh/releases')
  const data = all.filter(({ Stack }) => Stack === (stack ?? Stack))
  const paused = data.filter(({ State }) => State === 'paused')
  const failed = data
    .filter(({ State }) => State === 'failed')
    .sort((a, b) => bySeverity(labelOf(a.Health), labelOf(b.Health)))
  const stuck = [...paused, ...failed]
  const others = stuck.slice(maxNotices)
  return (
    <>
      {stuck.slice(0, maxNotices).map((release) => (
        <ReleaseNotice key={release.Stack} release={release} hasLink />
      ))}
      {others.length > 0 && (
        <Notice tone="warn" title="More releases have paused or failed:">
          {others.flatMap(({ Stack }) => [<a href={stackHref(Stack)}>{Stack}</a>, ' '])}
        </Notice>
      )}
    </>
  )
}

/** The doctor's finding about a release. */
function ReleaseNotice(props: { release: ReleaseSummary; hasLink?: boolean }): JSX.Element {
  const { Stack, State, Health: health } = props.release
  const title = State === 'paused' ? `Stack ${Stack} needs a decision:` : `Stack ${Stack}:`
  return (
    <Notice tone={labelOf(health).tone} title={title}>
      <WithServices text={health.Problem ?? ''} />.
      <ul class="remedy">
        {health.Remedy?.split('; ').map((step) => (
          <li>
            <WithCode text={step} />
          </li>
        ))}
      </ul>
      {props.hasLink && <a href={stackHref(Stack)}>See the releases of {Stack}</a>}
    </Notice>
  )
}

function Changes({ Rollback, Changes: changes, Images }: ReleaseRecord): JSX.Element {
  const more = changes.length - maxListedChanges
  return (
    <>
      {Rollback && (
        <div>
          Rollback{Rollback.To !== undefined && ` to release ${Rollback.To}`}
          {Rollback.HasData && ', with data'}
        </div>
      )}
      {changes.slice(0, maxListedChanges).map(({ Service, Kind }) => {
        const image = Images.find((it) => it.Service === Service)?.Image
        return (
          <div>
            <WithServices text={Service} />{' '}
            <span class="note">
              {image === undefined ? Kind : `${Kind}: ${abbreviateImage(image)}`}
            </span>
          </div>
        )
      })}
      {more > 0 && <div class="note">and {countOf(more, 'more service')}</div>}
    </>
  )
}

function Outcome({ Health: health, Cause, Obstacle }: ReleaseRecord): JSX.Element {
  // The notice above the table has the whole finding.
  const cause = health.Remedy === undefined ? health.Problem : Cause?.Reason
  const note = Obstacle === undefined ? cause : `cannot be deployed: ${Obstacle}`
  return <Health of={labelOf(health)} note={note && <WithServices text={note} />} />
}

function describeRestorePoint({ HasRestorePoint, HasLostRestorePoint }: ReleaseRecord): string {
  if (HasRestorePoint) return 'kept'
  return HasLostRestorePoint ? 'removed for room' : 'none'
}

const columns: TableColumn<ReleaseRecord>[] = [
  {
    title: 'Release',
    cell: ({ Number, AgeMs, User }) => (
      <>
        <b>{Number}</b>
        <div class="note">
          <RelativeTime atMs={Date.now() - AgeMs} />
          {User !== undefined && `, by ${User}`}
        </div>
      </>
    ),
  },
  { title: 'Changes', class: 'wrap prose', cell: (release) => <Changes {...release} /> },
  { title: 'State', class: 'wrap', cell: (release) => <Outcome {...release} /> },
  { title: 'Restore point', cell: describeRestorePoint },
]
