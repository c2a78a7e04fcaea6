// Requests about the whole service.

import type { Acknowledge, AddDeployment, CreateKey, Page, SignInRequest, TrashRestore } from "../../generated/api";
import { answerOf, client } from "./client";

const { GET, POST, DELETE } = client;
const numbered = (id: number) => ({ params: { path: { id } } });

export const service = {
  signInOffer: () => answerOf(GET("/api/v1/sign-in")),
  signIn: (body: SignInRequest) => answerOf(POST("/api/v1/sign-in", { body })),
  caller: () => answerOf(GET("/api/v1/access/caller")),
  overview: (query: Page) => answerOf(GET("/api/v1/overview", { params: { query } })),
  addDeployment: (body: AddDeployment) => answerOf(POST("/api/v1/deployments", { body })),

  restores: () => answerOf(GET("/api/v1/restores")),
  restore: (id: number) => answerOf(GET("/api/v1/restores/{id}", numbered(id))),
  cancelRestore: (id: number) => POST("/api/v1/restores/{id}/cancel", numbered(id)),
  resumeRestore: (id: number) => POST("/api/v1/restores/{id}/resume", numbered(id)),
  archive: (id: number) => answerOf(GET("/api/v1/restores/{id}/archive", { ...numbered(id), parseAs: "blob" })),

  alerts: () => answerOf(GET("/api/v1/alerts")),
  acknowledge: (body: Acknowledge) => POST("/api/v1/alerts/ack", { body }),
  testChannels: () => answerOf(POST("/api/v1/alerts/test")),

  status: () => answerOf(GET("/api/v1/status")),
  trash: () => answerOf(GET("/api/v1/trash")),
  takeBack: (id: number, body: TrashRestore) => POST("/api/v1/trash/{id}/restore", { ...numbered(id), body }),

  cluster: () => answerOf(GET("/api/v1/cluster")),
  actors: () => answerOf(GET("/api/v1/cluster/actors")),
  doctor: () => answerOf(GET("/api/v1/doctor")),
  acceptClock: () => POST("/api/v1/cluster/accept-clock"),
  drainNode: (id: number) => POST("/api/v1/cluster/nodes/{id}/drain", numbered(id)),
  addNode: (id: number) => POST("/api/v1/cluster/nodes/{id}/add", numbered(id)),
  removeNode: (id: number) => DELETE("/api/v1/cluster/nodes/{id}", numbered(id)),

  keys: () => answerOf(GET("/api/v1/access/keys")),
  createKey: (body: CreateKey) => answerOf(POST("/api/v1/access/keys", { body })),
  revokeKey: (key: string) => answerOf(DELETE("/api/v1/access/keys/{key}", { params: { path: { key } } })),
  auditLog: () => answerOf(GET("/api/v1/access/log")),
};
