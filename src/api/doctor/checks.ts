import { accessCheck } from '#manager/health/access-rules.ts'
import { addressesCheck } from '#manager/health/address-rules.ts'
import { backupsCheck } from '#manager/health/backup-rules.ts'
import { certificatesCheck } from '#manager/health/certificate-rules.ts'
import type { DoctorCheck } from '#manager/health/check.ts'
import { confinementCheck } from '#manager/health/confinement-rules.ts'
import { imagesCheck } from '#manager/health/image-rules.ts'
import { jobsCheck } from '#manager/health/job-rules.ts'
import {
  clocksCheck,
  diskCheck,
  engineCheck,
  kernelCheck,
  nodesCheck,
} from '#manager/health/node-rules.ts'
import { notificationsCheck } from '#manager/health/notify-rules.ts'
import { processesCheck } from '#manager/health/process-rules.ts'
import { raftCheck } from '#manager/health/raft-rules.ts'
import { clusterPortsCheck } from '#manager/health/reachability-rules.ts'
import { routesCheck } from '#manager/health/route-rules.ts'
import { servicesCheck } from '#manager/health/service-rules.ts'
import { trafficCheck } from '#manager/health/traffic-control-rules.ts'
import { networksCheck, publishedPortsCheck } from '#manager/health/traffic-rules.ts'
import { volumesCheck } from '#manager/health/volume-rules.ts'

/** All checks of the doctor, in the order of the report. */
export const doctorChecks: readonly DoctorCheck[] = [
  nodesCheck,
  engineCheck,
  kernelCheck,
  confinementCheck,
  processesCheck,
  clusterPortsCheck,
  clocksCheck,
  diskCheck,
  raftCheck,
  certificatesCheck,
  servicesCheck,
  publishedPortsCheck,
  addressesCheck,
  routesCheck,
  accessCheck,
  networksCheck,
  volumesCheck,
  imagesCheck,
  jobsCheck,
  trafficCheck,
  backupsCheck,
  notificationsCheck,
]
