version: 2
rules:
  - ns: shop.auth_user
    spare: "{is_superuser: true}"
    # The password becomes `staging`.
    mask: {_id: hash, username: hash, email: email, last_name: hash, password: {set: md5$salt$642a5aa59c4f7f230b648fb9ab5ee780}}
  - ns: shop.ledger_customer
    mask: {_id: hash, name: hash, email: email, phone: hash}
  - ns: shop.ledger_invoice
    mask: {customer_id: hash, modified: {set: ISODate("2020-01-01")}}
  - ns: shop.django_admin_log
    filter: "{action_time: {$gte: DaysAgo(30)}}"
    mask: {user_id: hash, object_id: hash, object_repr: hash}
  - ns: shop.django_session
    filter: "{$alwaysFalse: 1}"
