version: 1
title: Two month-end jobs overlap on a single office server
lasts: 25m
filesystems:
  disk: {size: 160Gi, used: 42Gi, inodes: 10485760}
images:
  erp: {layers: {erp: 3Gi}}
  billing: {layers: {billing: 2Gi}}
  erp-2023: {layers: {erp-2023: 34Gi}, unusedFor: 700h}
  erp-2024: {layers: {erp-2024: 26Gi}, unusedFor: 160h}
  office: {layers: {office: 12Gi}, unusedFor: 9h}
pods:
  erp:
    namespace: office
    owner: ReplicaSet office/erp
    anewAfter: 1s
    containers:
      main:
        image: erp
        request: 4Gi
        writes:
        - {to: layer, atOnce: 2Gi}
  invoices:
    namespace: office
    owner: Job office/invoices
    anewAfter: 10s
    volumes:
      data: {}
    containers:
      main:
        image: billing
        writes:
        - {to: volume data, from: 3m, bytesPerSecond: 30Mi, atMost: 16Gi}
  payroll:
    namespace: office
    owner: Job office/payroll
    anewAfter: 10s
    containers:
      main:
        image: billing
        request: 20Gi
        writes:
        - {to: layer, from: 6m, bytesPerSecond: 25Mi, atMost: 12Gi}
