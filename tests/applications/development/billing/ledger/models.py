from django.db import models


class Customer(models.Model):
    name = models.CharField(max_length=100)
    email = models.EmailField(unique=True)
    phone = models.CharField(max_length=30)


class Invoice(models.Model):
    customer = models.ForeignKey(Customer, models.CASCADE)
    status = models.CharField(max_length=10, default="open")
    modified = models.DateTimeField(auto_now=True)


class Line(models.Model):
    invoice = models.ForeignKey(Invoice, models.CASCADE)
    text = models.CharField(max_length=100)
    cents = models.IntegerField()
